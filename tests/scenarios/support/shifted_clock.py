"""A wall clock for other processes that a test can set ahead while they run. libfaketime crashes beside mimalloc."""

import functools
import struct
import tempfile
from pathlib import Path

from servers import run

# Adds the seconds in the file that CLOCK_SHIFT names to the wall clock. The allocator reads the clock, and `dlsym`
# allocates, so a system call answers until the library has begun.
SOURCE = """
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
static int (*real)(clockid_t, struct timespec *);
static volatile long long *shift;
__attribute__((constructor)) static void begin(void) {
    int file = open(getenv("CLOCK_SHIFT"), O_RDONLY);
    shift = mmap(NULL, sizeof *shift, PROT_READ, MAP_SHARED, file, 0);
    close(file);
    real = dlsym(RTLD_NEXT, "clock_gettime");
}
int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = real ? real(clock, time) : syscall(SYS_clock_gettime, clock, time);
    if (clock == CLOCK_REALTIME && shift) time->tv_sec += *shift;
    return result;
}
"""


@functools.cache
def library():
    path = Path(tempfile.mkdtemp()) / "shift.so"
    run("cc", "-shared", "-fPIC", "-o", path, "-x", "c", "-", "-ldl", input=SOURCE)
    return path


class ShiftedClock:
    """The clock of the processes that have `env` in their environment."""

    def __init__(self, file):
        self.file = file
        file.write_bytes(bytes(8))
        self.env = {"LD_PRELOAD": str(library()), "CLOCK_SHIFT": str(file)}

    def set_ahead(self, seconds):
        with self.file.open("r+b") as file:
            file.write(struct.pack("q", seconds))
