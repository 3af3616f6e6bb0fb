/* A wall clock that the harness can set. The other clocks stay as they are. */
#define _GNU_SOURCE
#include "shim.h"

#include <dlfcn.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

/* That of libc needs no system call. */
static int (*read_clock)(clockid_t, struct timespec *);

__attribute__((constructor)) static void find_clock(void) { read_clock = dlsym(RTLD_NEXT, "clock_gettime"); }

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = read_clock ? read_clock(clock, time) : (int)syscall(SYS_clock_gettime, clock, time);
    if (result == 0 && clock == CLOCK_REALTIME) time->tv_sec += shim_stats->wall_clock_ahead_s;
    return result;
}
