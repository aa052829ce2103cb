// A preloaded library that imitates a suspend: CLOCK_MONOTONIC loses time, and CLOCK_BOOTTIME does not.
// The size of the file $SUSPENDED is the lost time in seconds.
#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = syscall(SYS_clock_gettime, clock, time);
    const char *path = getenv("SUSPENDED");
    struct stat file;
    if (result == 0 && clock == CLOCK_MONOTONIC && path && stat(path, &file) == 0) {
        time->tv_sec -= file.st_size;
    }
    return result;
}
