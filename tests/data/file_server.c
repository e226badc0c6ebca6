/* The only program in the images of make_cluster.py. It has no libc, to keep the fixture small; x86-64 only.

   file_server                    print "serving", then serve the container's files over HTTP on port 80
   file_server append FILE TEXT   append TEXT to FILE
   file_server cat FILE           print FILE; the exit code is 1 if it does not exist
   file_server lookup             look up the name "app", as a reverse proxy would */

enum { READ = 0, WRITE = 1, OPEN = 2, CLOSE = 3, SOCKET = 41, CONNECT = 42, ACCEPT = 43, BIND = 49, LISTEN = 50, EXIT = 60 };
enum { APPEND_OR_CREATE = 02101 };

static long sys(long number, long a, long b, long c) {
    long result;
    __asm__ volatile("syscall" : "=a"(result) : "a"(number), "D"(a), "S"(b), "d"(c) : "rcx", "r11", "memory");
    return result;
}

static void print(long output, const char *text) {
    long length = 0;
    while (text[length]) length++;
    sys(WRITE, output, (long)text, length);
}

static int copy_file(const char *path, long output) {
    char data[4096];
    long file = sys(OPEN, (long)path, 0, 0), length;
    while ((length = sys(READ, file, (long)data, sizeof data)) > 0) sys(WRITE, output, (long)data, length);
    sys(CLOSE, file, 0, 0);
    return file < 0;
}

static void serve(void) {
    static const char address[16] = {2, 0, 0, 80}; /* AF_INET, port 80, any address */
    long listener = sys(SOCKET, 2, 1, 0);
    sys(BIND, listener, (long)address, sizeof address);
    sys(LISTEN, listener, 16, 0);
    print(1, "serving\n");
    for (;;) {
        char request[4096];
        long client = sys(ACCEPT, listener, 0, 0), length = sys(READ, client, (long)request, sizeof request - 1), end = 4;
        if (length > end) {
            while (end < length && request[end] != ' ') end++;
            request[end] = 0;
            print(client, "HTTP/1.0 200 OK\r\n\r\n");
            copy_file(request + 4, client); /* the path follows "GET " */
        }
        sys(CLOSE, client, 0, 0);
    }
}

static int look_up_app(void) {
    static const char resolver[16] = {2, 0, 0, 53, 127, 0, 0, 11};
    static const char query[] = {0, 1, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0, 3, 'a', 'p', 'p', 0, 0, 1, 0, 1};
    char response[512];
    long client = sys(SOCKET, 2, 2, 0);
    sys(CONNECT, client, (long)resolver, sizeof resolver);
    sys(WRITE, client, (long)query, sizeof query);
    return sys(READ, client, (long)response, sizeof response) <= (long)sizeof query;
}

__attribute__((used)) static void run(long *stack) {
    char **argv = (char **)(stack + 1);
    if (stack[0] == 1) serve();
    if (argv[1][0] == 'c') sys(EXIT, copy_file(argv[2], 1), 0, 0);
    if (argv[1][0] == 'l') sys(EXIT, look_up_app(), 0, 0);
    print(sys(OPEN, (long)argv[2], APPEND_OR_CREATE, 0644), argv[3]);
    sys(EXIT, 0, 0, 0);
}

__asm__(".globl _start\n_start: mov %rsp, %rdi\ncall run");
