/* The C side of closed_loop.py: `closed_loop CLIENT_FILE COMMANDS [COMMAND]`.
 * Sends COMMAND, or else 32 zeros, one at a time, and then prints each latency in nanoseconds. */
#define _POSIX_C_SOURCE 200809L
#include <inttypes.h>
#include <quorate.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#define SECOND_NS UINT64_C(1000000000)
#define TIMEOUT_NS (10 * SECOND_NS)

static uint64_t now_ns(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (uint64_t)now.tv_sec * SECOND_NS + (uint64_t)now.tv_nsec;
}

static void check(quorate_status status) {
    if (status != QUORATE_OK) {
        fprintf(stderr, "status %d: %s\n", (int)status, quorate_last_error());
        exit(1);
    }
}

int main(int argc, char **argv) {
    if (argc != 3 && argc != 4) {
        fputs("usage: closed_loop CLIENT_FILE COMMANDS [COMMAND]\n", stderr);
        return 2;
    }
    size_t count = strtoul(argv[2], NULL, 10);
    uint64_t *latencies = calloc(count, sizeof *latencies);
    if (latencies == NULL) return 1;
    quorate_config *config;
    quorate_client *client;
    check(quorate_config_load(argv[1], &config));
    check(quorate_client_connect(config, &client));

    static const char zeros[32];
    const char *command = argc == 4 ? argv[3] : zeros;
    size_t length = argc == 4 ? strlen(command) : sizeof zeros;
    for (size_t i = 0; i < count; i++) {
        uint64_t start = now_ns();
        quorate_answer answer;
        quorate_status status;
        while ((status = quorate_client_send(client, command, length, NULL)) == QUORATE_AGAIN &&
               now_ns() - start < TIMEOUT_NS)
            quorate_client_poll(client, SECOND_NS, &answer);
        check(status);
        do status = quorate_client_poll(client, SECOND_NS, &answer);
        while (status == QUORATE_AGAIN && now_ns() - start < TIMEOUT_NS);
        check(status);
        check(answer.status);
        latencies[i] = now_ns() - start;
    }

    quorate_client_free(client);
    quorate_config_free(config);
    for (size_t i = 0; i < count; i++) printf("%" PRIu64 "\n", latencies[i]);
    free(latencies);
    return 0;
}
