"""Stands in for Windows' ssh.exe, which Wine lacks. It runs on Windows Python and makes a real SSH connection with Paramiko."""

import getopt
import os
import sys
import threading


def main() -> None:
    pairs, (host, *command) = getopt.getopt(sys.argv[1:], "GTo:l:p:")
    options = dict(pairs)
    assert not any(value.startswith("Control") for _, value in pairs), "Windows' ssh cannot share connections"
    port = int(options.get("-p", 22))
    if "-G" in options:
        sys.stdout.write(f"user {options['-l']}\nhostname {host}\nport {port}\n")
        return

    import paramiko

    transport = paramiko.Transport((host, port))
    host_key = paramiko.Ed25519Key(filename=os.environ["LAB_HOST_KEY"])
    try:
        transport.connect(host_key, options["-l"], pkey=paramiko.Ed25519Key(filename=os.environ["LAB_KEY"]))
    except (paramiko.SSHException, EOFError) as error:
        sys.stderr.write(f"{error}\n")
        sys.exit(255)
    channel = transport.open_session()
    channel.exec_command(" ".join(command))

    def send_input() -> None:
        while data := os.read(0, 65536):
            channel.sendall(data)
        channel.shutdown_write()

    threading.Thread(target=send_input, daemon=True).start()
    for receive, output in ((channel.recv, sys.stdout.buffer), (channel.recv_stderr, sys.stderr.buffer)):
        while data := receive(65536):
            output.write(data)
            output.flush()
    os._exit(channel.recv_exit_status())
