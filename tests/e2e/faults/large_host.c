// Imitates a large host for a preloaded program: 64 cores that all get work, and a kernel that uses huge pages unasked.

#define _GNU_SOURCE
#include <sched.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

int sched_getaffinity(pid_t pid, size_t size, cpu_set_t *set) {
    (void)pid;
    CPU_ZERO_S(size, set);
    for (int core = 0; core < 64; core++) CPU_SET_S(core, size, set);
    return 0;
}

void *mmap(void *address, size_t length, int protection, int flags, int file, off_t offset) {
    void *mapped = (void *)syscall(SYS_mmap, address, length, protection, flags, file, offset);
    if (mapped != MAP_FAILED && (flags & MAP_ANONYMOUS)) madvise(mapped, length, MADV_HUGEPAGE);
    return mapped;
}

// While a worker waits here, the others take the next requests.
ssize_t recv(int socket, void *buffer, size_t length, int flags) {
    usleep(2000);
    return syscall(SYS_recvfrom, socket, buffer, length, flags, NULL, NULL);
}
