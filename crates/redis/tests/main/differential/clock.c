// Preloaded into Valkey, which reads its wall clock with gettimeofday. The standard input is a file with the seconds to add.

#include <stdint.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

int gettimeofday(struct timeval *restrict time, void *restrict zone) {
    struct timespec real;
    int64_t ahead;
    if (pread(STDIN_FILENO, &ahead, sizeof ahead, 0) != sizeof ahead) ahead = 0;
    clock_gettime(CLOCK_REALTIME, &real);
    *time = (struct timeval){real.tv_sec + ahead, real.tv_nsec / 1000};
    return 0;
}
