// The limit for replicated calls on this machine: three members in one process that only exchange the messages of Raft over
// TCP and sync their logs. They have no store, no checks and no encoding, and their callers cost nothing.
//   cc -O2 -pthread limit.c -o limit && ./limit put|get TASKS [zeroed]
// With `zeroed`, the logs are written once beforehand, so that an fdatasync changes no metadata. Otherwise they are fallocated.
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <fcntl.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/resource.h>
#include <unistd.h>

enum { FORWARD, APPEND, ACK, COMMIT, READ, READ_OK, PING, PONG, ENTRY = 280, LOG = 128 << 20, RING = 4096 };

typedef struct {
    int kind, index, commit, calls[3], bytes;
} Message;

typedef struct {
    int to[3], jobs, synced, file;
    atomic_long wanted, bytes;
    atomic_int on_disk;
} Member;

static Member members[3];
static int each, writes;
static atomic_long done;
static char zeros[1 << 20];

static void wake(int fd) {
    eventfd_write(fd, 1);
}

static void await(int fd) {
    eventfd_t n;
    eventfd_read(fd, &n);
}

static void post(int fd, Message m) {
    struct iovec parts[] = {{&m, sizeof m}, {zeros, m.bytes}};
    if (sendmsg(fd, &(struct msghdr){.msg_iov = parts, .msg_iovlen = 2}, 0) < 0) {
        exit(1);
    }
}

static Message take(int fd) {
    static __thread char body[1 << 20];
    Message m;
    recv(fd, &m, sizeof m, MSG_WAITALL);
    if (m.bytes) {
        recv(fd, body, m.bytes, MSG_WAITALL);
    }
    return m;
}

static void store(Member *m, int index, int bytes) {
    m->bytes += bytes;
    m->wanted = index;
    wake(m->jobs);
}

static void *disk(void *argument) {
    Member *m = argument;
    for (long at = 0;;) {
        await(m->jobs);
        int index = m->wanted;
        long bytes = atomic_exchange(&m->bytes, 0);
        if (bytes > (long)sizeof zeros) {
            bytes = sizeof zeros;
        }
        if (pwrite(m->file, zeros, bytes, at % (LOG - sizeof zeros)) < 0 || fdatasync(m->file)) {
            exit(1);
        }
        at += bytes;
        m->on_disk = index;
        wake(m->synced);
    }
}

static void *leader(void *argument) {
    Member *m = argument;
    static int entries[RING][3];
    int queued[3] = {each}, match[3] = {0}, last = 0, commit = 0, ping = 1;
    struct pollfd fds[] = {{m->synced, POLLIN}, {m->to[1], POLLIN}, {m->to[2], POLLIN}};
    if (!writes) {
        for (int i = 1; i < 3; i++) {
            post(m->to[i], (Message){PING, ping});
        }
    }
    for (;;) {
        int calls = queued[0] + queued[1] + queued[2];
        if (writes && calls && match[0] == last) {
            memcpy(entries[++last % RING], queued, sizeof queued);
            for (int i = 1; i < 3; i++) {
                post(m->to[i], (Message){APPEND, last, commit, {queued[0], queued[1], queued[2]}, calls * ENTRY});
            }
            store(m, last, calls * ENTRY), memset(queued, 0, sizeof queued);
        }
        poll(fds, 3, -1);
        if (fds[0].revents) {
            await(m->synced), match[0] = m->on_disk;
        }
        for (int i = 1; i < 3; i++) {
            if (fds[i].revents) {
                Message got = take(m->to[i]);
                if (got.kind == FORWARD) {
                    queued[i] += got.calls[i];
                }
                if (got.kind == ACK) {
                    match[i] = got.index;
                }
                if (got.kind == READ) {
                    post(m->to[i], (Message){READ_OK});
                }
                if (got.kind == PONG && got.index == ping) {
                    done += each;
                    post(m->to[i], (Message){PING, ++ping});
                }
            }
        }
        int owed[3] = {0};
        while ((match[0] > commit) + (match[1] > commit) + (match[2] > commit) >= 2) {
            for (int i = (commit++, 0); i < 3; i++) {
                owed[i] += entries[commit % RING][i];
            }
        }
        done += owed[0];
        queued[0] += owed[0];
        for (int i = 1; i < 3; i++) {
            if (owed[i]) {
                post(m->to[i], (Message){COMMIT, .calls = {0, owed[1], owed[2]}});
            }
        }
    }
}

static void *follower(void *argument) {
    Member *m = argument;
    int me = m - members;
    struct pollfd fds[] = {{m->synced, POLLIN}, {m->to[0], POLLIN}};
    post(m->to[0], writes ? (Message){FORWARD, .calls = {0, each, each}, .bytes = each * ENTRY} : (Message){READ});
    for (;;) {
        poll(fds, 2, -1);
        if (fds[0].revents) {
            await(m->synced), post(m->to[0], (Message){ACK, m->on_disk});
        }
        if (!fds[1].revents) {
            continue;
        }
        Message got = take(m->to[0]);
        int n = got.calls[me];
        if (got.kind == APPEND) {
            store(m, got.index, got.bytes);
        }
        if (got.kind == COMMIT) {
            done += n;
            post(m->to[0], (Message){FORWARD, .calls = {0, n, n}, .bytes = n * ENTRY});
        }
        if (got.kind == READ_OK) {
            done += each;
            post(m->to[0], (Message){READ});
        }
        if (got.kind == PING) {
            post(m->to[0], (Message){PONG, got.index});
        }
    }
}

static double processor_us(void) {
    struct rusage u;
    getrusage(RUSAGE_SELF, &u);
    return (u.ru_utime.tv_sec + u.ru_stime.tv_sec) * 1e6 + u.ru_utime.tv_usec + u.ru_stime.tv_usec;
}

int main(int argc, char **argv) {
    writes = !strcmp(argv[1], "put"), each = atoi(argv[2]) / 3;
    struct sockaddr_in address = {AF_INET, 0, {htonl(INADDR_LOOPBACK)}};
    int port = socket(AF_INET, SOCK_STREAM, 0), one = 1;
    if (bind(port, (void *)&address, sizeof address) || listen(port, 2) ||
        getsockname(port, (void *)&address, &(socklen_t){sizeof address})) {
        return 1;
    }
    for (int i = 0; i < 3; i++) {
        Member *m = &members[i];
        m->jobs = eventfd(0, 0), m->synced = eventfd(0, 0), m->file = open(getenv("TMPDIR") ?: "/tmp", O_TMPFILE | O_RDWR, 0600);
        if (fallocate(m->file, 0, 0, LOG)) {
            return 1;
        }
        for (long at = 0; writes && argc > 3 && at < LOG; at += 4096) {
            if (pwrite(m->file, zeros, 4096, at) < 0) {
                return 1;
            }
        }
        fsync(m->file);
        if (!i) {
            continue;
        }
        m->to[0] = socket(AF_INET, SOCK_STREAM, 0);
        if (connect(m->to[0], (void *)&address, sizeof address)) {
            return 1;
        }
        members[0].to[i] = accept(port, 0, 0);
        setsockopt(m->to[0], IPPROTO_TCP, TCP_NODELAY, &one, sizeof one),
            setsockopt(members[0].to[i], IPPROTO_TCP, TCP_NODELAY, &one, sizeof one);
    }
    pthread_t thread;
    double before = processor_us();
    for (int i = 0; i < 3; i++) {
        pthread_create(&thread, 0, disk, &members[i]), pthread_create(&thread, 0, i ? follower : leader, &members[i]);
    }
    sleep(2);
    long calls = done;
    printf("%s%s %ld per second, %.1f us of CPU time each\n", argv[1], argv[2], calls / 2,
           (processor_us() - before) / calls);
}
