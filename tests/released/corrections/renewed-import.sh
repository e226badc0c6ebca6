shoal user create anna --role view --host tcp://localhost:2376
shoal context import anna anna.dockercontext
shoal user renew anna --host tcp://localhost:2376

import_context() { shoal context import anna anna.dockercontext >/dev/null && echo imported || echo refused; }
result import_context
