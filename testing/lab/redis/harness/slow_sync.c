/* Preloaded into a server, this library makes each sync take at least SYNC_US microseconds, as on a slower disk. */

#define _GNU_SOURCE
#include <errno.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static int sync_slowly(long call, int file) {
    struct timespec end;
    clock_gettime(CLOCK_MONOTONIC, &end);
    long nanoseconds = end.tv_nsec + SYNC_US * 1000L;
    end.tv_sec += nanoseconds / 1000000000L;
    end.tv_nsec = nanoseconds % 1000000000L;
    if (syscall(call, file) != 0) return -1;
    while (clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &end, NULL) == EINTR) {}
    return 0;
}

int fsync(int file) { return sync_slowly(SYS_fsync, file); }

int fdatasync(int file) { return sync_slowly(SYS_fdatasync, file); }
