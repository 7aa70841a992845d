/* The HTTP side of http_cost.py: `http_load PORT TOKEN BODY SECONDS PATH...`.
 * Keeps one request in flight on a connection for each PATH, and then prints each latency in nanoseconds.
 * The path of a session gets numbered commands from 1, and any other path gets GET. A status other than 200 is fatal. */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <inttypes.h>
#include <netinet/tcp.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <time.h>
#include <unistd.h>

#define SECOND_NS UINT64_C(1000000000)
#define TIMEOUT_MS 60000
#define EVENTS_MAX 256

struct caller {
    int socket;
    const char *path;
    uint64_t number;
    uint64_t sent_ns;
    size_t length;
    char response[2048];
};

static uint64_t now_ns(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (uint64_t)now.tv_sec * SECOND_NS + (uint64_t)now.tv_nsec;
}

static void require(bool holds, const char *failure) {
    if (holds) return;
    fprintf(stderr, "http_load: %s\n", failure);
    exit(1);
}

static void send_request(struct caller *caller, const char *token, const char *body) {
    char request[2048];
    int length;
    if (strstr(caller->path, "/sessions/") != NULL)
        length = snprintf(request, sizeof request,
                          "PUT %s/commands/%" PRIu64 " HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer %s\r\n"
                          "Content-Length: %zu\r\n\r\n%s",
                          caller->path, ++caller->number, token, strlen(body), body);
    else
        length = snprintf(request, sizeof request, "GET %s HTTP/1.1\r\nHost: localhost\r\n\r\n", caller->path);
    require((size_t)length < sizeof request, "the request is too long");
    caller->length = 0;
    caller->sent_ns = now_ns();
    require(write(caller->socket, request, (size_t)length) == length, "cannot send a request");
}

/* Returns whether the response is complete. */
static bool receive(struct caller *caller) {
    static const char header[] = "content-length:";
    ssize_t count = read(caller->socket, caller->response + caller->length, sizeof caller->response - 1 - caller->length);
    require(count > 0, "the connection has ended, or the response is too long");
    caller->length += (size_t)count;
    caller->response[caller->length] = '\0';
    const char *head_end = strstr(caller->response, "\r\n\r\n");
    if (head_end == NULL) return false;
    const char *size = strcasestr(caller->response, header);
    require(size != NULL, caller->response);
    if (strlen(head_end + 4) < strtoul(size + strlen(header), NULL, 10)) return false;
    require(strncmp(caller->response, "HTTP/1.1 200", 12) == 0, caller->response);
    return true;
}

int main(int argc, char **argv) {
    require(argc > 5, "usage: http_load PORT TOKEN BODY SECONDS PATH...");
    struct sockaddr_in address = {AF_INET, htons((uint16_t)atoi(argv[1])), {htonl(INADDR_LOOPBACK)}, {0}};
    int active = argc - 5;
    struct caller *callers = calloc((size_t)active, sizeof *callers);
    int poller = epoll_create1(0);
    require(callers != NULL && poller >= 0, "cannot start");
    for (int i = 0; i < active; i++) {
        int on = 1;
        struct epoll_event event = {EPOLLIN, {.ptr = &callers[i]}};
        callers[i].path = argv[5 + i];
        callers[i].socket = socket(AF_INET, SOCK_STREAM, 0);
        require(connect(callers[i].socket, (struct sockaddr *)&address, sizeof address) == 0 &&
                    setsockopt(callers[i].socket, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on) == 0 &&
                    epoll_ctl(poller, EPOLL_CTL_ADD, callers[i].socket, &event) == 0,
                "cannot connect");
    }

    uint64_t end_ns = now_ns() + (uint64_t)(atof(argv[4]) * SECOND_NS);
    for (int i = 0; i < active; i++) send_request(&callers[i], argv[2], argv[3]);
    while (active > 0) {
        struct epoll_event events[EVENTS_MAX];
        int ready = epoll_wait(poller, events, EVENTS_MAX, TIMEOUT_MS);
        require(ready > 0, "no response has come for a minute");
        for (int i = 0; i < ready; i++) {
            struct caller *caller = events[i].data.ptr;
            if (!receive(caller)) continue;
            uint64_t received_ns = now_ns();
            /* The last requests are awaited but not counted, so that the lines give the rate. */
            if (received_ns > end_ns) {
                active--;
                continue;
            }
            printf("%" PRIu64 "\n", received_ns - caller->sent_ns);
            send_request(caller, argv[2], argv[3]);
        }
    }
    free(callers);
    return 0;
}
