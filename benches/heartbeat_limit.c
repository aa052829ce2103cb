// The limit for rare heartbeats: a member for usual_fleet.py that only exchanges the messages of Raft and syncs its log.
// It has no store, no elections, no checks and no encoding. The member m0 leads.
//   cc -O2 -pthread heartbeat_limit.c -o limit
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <err.h>
#include <fcntl.h>
#include <netinet/tcp.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/stat.h>
#include <sys/timerfd.h>
#include <unistd.h>

enum { MEMBERS = 3, LEADER = 0, ENTRY_BYTES = 160, UNANSWERED_MAX = 1024, LOG_BYTES = 16 << 20 };
constexpr struct timespec PING_INTERVAL = {.tv_nsec = 100'000'000};

// The member at which a client waits, and its socket there.
typedef struct {
    int member, socket;
} Client;

typedef struct {
    enum { FORWARD, APPEND, ACKNOWLEDGE, COMMIT, PING, PONG } kind;
    int index;
    Client client;
    char entry[ENTRY_BYTES];
} Message;

static int self, poller, log_file, appended_signal, synced_signal, peers[MEMBERS] = {-1, -1, -1}, committed;
static atomic_int last, stored[MEMBERS];
static Client clients[UNANSWERED_MAX];

static long checked(long result, const char *action) {
    if (result < 0) err(1, "%s", action);
    return result;
}

static const char *flag(char **arguments, const char *name) {
    for (; arguments[0] && arguments[1]; arguments++)
        if (!strcmp(arguments[0], name)) return arguments[1];
    errx(1, "needs %s", name);
}

// The address of the first URL in a text.
static struct sockaddr_in address_of(const char *text) {
    int port = atoi(strchr(strstr(text, "//"), ':') + 1);
    return (struct sockaddr_in){.sin_family = AF_INET, .sin_port = htons(port), .sin_addr = {htonl(INADDR_LOOPBACK)}};
}

// Accepted sockets inherit the options.
static int new_socket(void) {
    int created = checked(socket(AF_INET, SOCK_STREAM, 0), "socket"), on = 1;
    setsockopt(created, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    setsockopt(created, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on);
    return created;
}

static int listener_at(struct sockaddr_in address) {
    int listener = new_socket();
    checked(bind(listener, (struct sockaddr *)&address, sizeof address), "bind");
    checked(listen(listener, UNANSWERED_MAX), "listen");
    return listener;
}

static int polled(int descriptor) {
    struct epoll_event event = {.events = EPOLLIN, .data.fd = descriptor};
    checked(epoll_ctl(poller, EPOLL_CTL_ADD, descriptor, &event), "epoll_ctl");
    return descriptor;
}

static void send_to(int member, Message message) { checked(send(peers[member], &message, sizeof message, MSG_NOSIGNAL), "send"); }

static void send_to_followers(Message message) {
    for (int member = 1; member < MEMBERS; member++) send_to(member, message);
}

static void respond(int socket) {
    static const char response[] = "HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\ntrue";
    send(socket, response, sizeof response - 1, MSG_NOSIGNAL);
}

static void *sync_log(void *) {
    static char entries[UNANSWERED_MAX * ENTRY_BYTES];
    for (eventfd_t count; !eventfd_read(appended_signal, &count);) {
        int first = stored[self], end = last;
        if (first == end) continue;
        checked(pwrite(log_file, entries, (end - first) * ENTRY_BYTES, (long)first * ENTRY_BYTES % (LOG_BYTES / 2)), "pwrite");
        checked(fdatasync(log_file), "fdatasync");
        stored[self] = end;
        if (self == LEADER) eventfd_write(synced_signal, 1);
        else send_to(LEADER, (Message){.kind = ACKNOWLEDGE, .index = end});
    }
    return nullptr;
}

static void append(Client client) {
    if (self == LEADER) send_to_followers((Message){.kind = APPEND, .client = client});
    clients[last++ % UNANSWERED_MAX] = client;
    eventfd_write(appended_signal, 1);
}

static void commit_next(void) {
    Client client = clients[committed++ % UNANSWERED_MAX];
    if (client.member == self) respond(client.socket);
}

static void commit_if_stored(void) {
    int before = committed;
    while ((stored[0] > committed) + (stored[1] > committed) + (stored[2] > committed) > MEMBERS / 2) commit_next();
    if (committed > before) send_to_followers((Message){.kind = COMMIT, .index = committed});
}

static void read_peer(int member) {
    Message message;
    if (recv(peers[member], &message, sizeof message, MSG_WAITALL) != sizeof message) exit(0);
    switch (message.kind) {
    case FORWARD:
    case APPEND: append(message.client); break;
    case ACKNOWLEDGE:
        stored[member] = message.index;
        commit_if_stored();
        break;
    case COMMIT:
        while (committed < message.index) commit_next();
        break;
    case PING: send_to(LEADER, (Message){.kind = PONG}); break;
    case PONG: break;
    }
}

// A heartbeat is complete with its body, which may arrive after its head.
static void read_client(int socket) {
    char request[1024] = {};
    Client client = {self, socket};
    if (read(socket, request, sizeof request - 1) <= 0) close(socket);
    else if (!strncmp(request, "GET", 3)) respond(socket);
    else if (!strstr(request, "ttl=")) return;
    else if (self == LEADER) append(client);
    else send_to(LEADER, (Message){.kind = FORWARD, .client = client});
}

static void connect_members(struct sockaddr_in leader) {
    if (self == LEADER) {
        for (int listener = listener_at(leader), member = 1; member < MEMBERS; member++) {
            int socket = checked(accept(listener, nullptr, nullptr), "accept"), follower;
            checked(recv(socket, &follower, sizeof follower, MSG_WAITALL), "recv");
            peers[follower] = polled(socket);
        }
        return;
    }
    while (connect(peers[LEADER] = new_socket(), (struct sockaddr *)&leader, sizeof leader)) {
        close(peers[LEADER]);
        usleep(10'000);
    }
    checked(send(polled(peers[LEADER]), &self, sizeof self, 0), "send");
}

// The zeros are on the disk, so that an fdatasync changes no metadata. Short writes get small pages, of which it writes one.
static void create_log(const char *directory) {
    static char page[4096];
    checked(mkdir(directory, 0700), directory);
    checked(chdir(directory), directory);
    log_file = checked(open("log", O_CREAT | O_WRONLY, 0600), "open");
    for (int bytes = 0; bytes < LOG_BYTES; bytes += sizeof page) checked(write(log_file, page, sizeof page), "write");
    checked(fsync(log_file), "fsync");
}

int main(int, char **arguments) {
    self = atoi(flag(arguments, "-name") + 1);
    create_log(flag(arguments, "-data-dir"));
    poller = checked(epoll_create1(0), "epoll_create1");
    appended_signal = eventfd(0, 0);
    synced_signal = polled(eventfd(0, 0));
    connect_members(address_of(flag(arguments, "-initial-cluster")));
    int listener = polled(listener_at(address_of(flag(arguments, "-listen-client-urls"))));
    int timer = polled(timerfd_create(CLOCK_MONOTONIC, 0));
    if (self == LEADER) timerfd_settime(timer, 0, &(struct itimerspec){PING_INTERVAL, PING_INTERVAL}, nullptr);
    pthread_create(&(pthread_t){}, nullptr, sync_log, nullptr);

    for (struct epoll_event events[16];;) {
        for (int count = epoll_wait(poller, events, 16, -1), at = 0; at < count; at++) {
            int ready = events[at].data.fd, member = 0;
            while (member < MEMBERS && peers[member] != ready) member++;
            eventfd_t times;
            if (member < MEMBERS) read_peer(member);
            else if (ready == listener) polled(accept(listener, nullptr, nullptr));
            else if (ready == timer && !eventfd_read(timer, &times)) send_to_followers((Message){.kind = PING});
            else if (ready == synced_signal && !eventfd_read(synced_signal, &times)) commit_if_stored();
            else read_client(ready);
        }
    }
}
