// Drives many sessions of one gateway until standard input ends. See gateway_failover.py.
//
// Usage: gateway_failover CLIENT_FILE SESSIONS DEPTH INTERVAL_MS RESULT_FILE
// It prints "open" once all sessions are, and a line with the number of replies for each line of input.
// The result file gets a line `SESSION COMMAND STATUS SEQUENCE LATENCY_NS` for each command.
#define _POSIX_C_SOURCE 200809L

#include <inttypes.h>
#include <poll.h>
#include <quorate.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

#define MILLISECOND UINT64_C(1000000)
#define DEPTH_MAX 64
#define RESULTS_MAX 1024

typedef struct {
    quorate_shared *client;
    uint64_t sent, ended, due_ns;
    uint64_t sent_ns[DEPTH_MAX];
} session;

static quorate_queue *queue;
static quorate_result results[RESULTS_MAX];

static void check(quorate_status status) {
    if (status != QUORATE_OK) {
        fprintf(stderr, "status %d: %s\n", (int)status, quorate_last_error());
        exit(1);
    }
}

static uint64_t now_ns(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (uint64_t)now.tv_sec * 1000 * MILLISECOND + (uint64_t)now.tv_nsec;
}

// Reads into `results`, and returns how many. It prints the cause of the first few failures.
static size_t collect(void) {
    static char replies[8 * RESULTS_MAX];
    static uint64_t next, failures;
    quorate_span span;
    quorate_status status = quorate_queue_read(queue, next, MILLISECOND, results, RESULTS_MAX, replies, sizeof replies, &span);
    if (status == QUORATE_AGAIN) return 0;
    check(status);
    for (size_t index = 0; index < span.count; index++) {
        if (results[index].status == QUORATE_OK || failures++ >= 5) continue;
        quorate_pending *failed;
        quorate_reply reply;
        check(quorate_queue_pending(queue, span.first + index, &failed));
        quorate_pending_wait(failed, 0, &reply);
        fprintf(stderr, "session %" PRIu64 ": %s\n", results[index].token >> 40, quorate_last_error());
        quorate_pending_free(failed);
    }
    next = span.first + span.count;
    return span.count;
}

static void ask_all(session *sessions, size_t count, uint32_t kind) {
    for (size_t index = 0; index < count; index++)
        check(quorate_queue_request(queue, sessions[index].client, &(quorate_request){.kind = kind}, (uint64_t)index << 40));
    for (size_t ended = 0; ended < count;) {
        size_t found = collect();
        for (size_t index = 0; index < found; index++)
            if (results[index].status != QUORATE_OK) exit(1);
        ended += found;
    }
}

// Answers a line of input, and returns false at its end.
static bool serve_input(uint64_t replies) {
    char byte;
    if (poll(&(struct pollfd){.fd = STDIN_FILENO, .events = POLLIN}, 1, 0) <= 0) return true;
    if (read(STDIN_FILENO, &byte, 1) != 1) return false;
    printf("%" PRIu64 "\n", replies);
    return true;
}

static void drive(session *sessions, size_t count, uint64_t depth, uint64_t interval_ns, FILE *log) {
    uint64_t running = 0, replies = 0;
    for (size_t index = 0; index < count; index++) sessions[index].due_ns = now_ns() + interval_ns * index / count;
    for (bool sends = true; sends || running > 0;) {
        uint64_t now = now_ns();
        sends = sends && serve_input(replies);
        for (size_t index = 0; sends && index < count; index++) {
            session *one = &sessions[index];
            if (one->sent - one->ended >= depth || now < one->due_ns) continue;
            char text[48];
            int length = snprintf(text, sizeof text, "s%zu-%" PRIu64, index, one->sent);
            check(quorate_queue_send(queue, one->client, text, (size_t)length, (uint64_t)index << 40 | one->sent));
            one->sent_ns[one->sent++ % DEPTH_MAX] = now;
            one->due_ns = now + interval_ns;
            running++;
        }
        size_t found = collect();
        now = now_ns();
        for (const quorate_result *result = results; result < results + found; result++, running--) {
            uint64_t index = result->token >> 40, number = result->token - (index << 40);
            fprintf(log, "%" PRIu64 " %" PRIu64 " %d %" PRIu64 " %" PRIu64 "\n", index, number, (int)result->status,
                    result->sequence, now - sessions[index].sent_ns[number % DEPTH_MAX]);
            sessions[index].ended++;
            replies += result->status == QUORATE_OK;
        }
    }
}

int main(int argc, char **argv) {
    if (argc != 6) return 2;
    size_t count = strtoul(argv[2], NULL, 10), depth = strtoul(argv[3], NULL, 10);
    session *sessions = calloc(count, sizeof *sessions);
    FILE *log = fopen(argv[5], "w");
    if (sessions == NULL || log == NULL || depth > DEPTH_MAX) return 2;
    setvbuf(stdout, NULL, _IOLBF, 0);

    quorate_config *config;
    quorate_gateway *gateway;
    check(quorate_config_load(argv[1], &config));
    // A session that expires must count as a failure, instead of being opened again.
    check(quorate_config_set_stop_on_expiry(config, true));
    check(quorate_gateway_new(config, &gateway));
    check(quorate_queue_new(&queue));
    for (size_t index = 0; index < count; index++) check(quorate_gateway_session(gateway, config, &sessions[index].client));
    ask_all(sessions, count, QUORATE_OPEN);
    puts("open");
    drive(sessions, count, depth, strtoull(argv[4], NULL, 10) * MILLISECOND, log);
    if (fclose(log) != 0) return 1;
    ask_all(sessions, count, QUORATE_CLOSE);

    for (size_t index = 0; index < count; index++) quorate_shared_free(sessions[index].client);
    quorate_queue_free(queue);
    quorate_gateway_free(gateway);
    quorate_config_free(config);
    free(sessions);
    return 0;
}
