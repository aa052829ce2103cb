// A preloaded library that gives flock the rule of NFS: an exclusive lock needs a regular file that is open for writing.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

int flock(int fd, int operation) {
    struct stat file;
    if ((operation & LOCK_EX) && (fcntl(fd, F_GETFL) & O_ACCMODE) == O_RDONLY && fstat(fd, &file) == 0 && S_ISREG(file.st_mode)) {
        errno = EBADF;
        return -1;
    }
    return syscall(SYS_flock, fd, operation);
}
