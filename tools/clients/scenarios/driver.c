// The C client, as a program that drivers.py controls.
#define _DEFAULT_SOURCE

#include <inttypes.h>
#include <quorate.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/time.h>

#define PATIENCE_NS UINT64_C(60000000000)
#define COMMANDS_MAX 100000

static quorate_config *config;
static quorate_shared *client;
static quorate_subscriber *subscriber;
static quorate_pending *pending[COMMANDS_MAX];
static size_t sent, ended;
static uint64_t wait_ns = PATIENCE_NS;

static void check(quorate_status status) {
    if (status != QUORATE_OK) {
        fprintf(stderr, "status %d: %s\n", status, quorate_last_error());
        exit(1);
    }
}

static void print_status(quorate_status status) {
    switch (status) {
    case QUORATE_AGAIN: puts("interrupted"); break;
    case QUORATE_UNKNOWN: puts("unknown"); break;
    case QUORATE_NOT_SENT: puts("not-sent"); break;
    case QUORATE_DENIED: puts("denied"); break;
    default: check(status); puts("ok");
    }
}

static void print_result(void) {
    quorate_reply reply;
    quorate_status status = quorate_pending_wait(pending[ended], wait_ns, &reply);
    if (status == QUORATE_OK) {
        uint64_t sequence;
        memcpy(&sequence, reply.bytes.data, sizeof sequence);
        printf("applied %" PRIu64 "\n", sequence);
    } else {
        print_status(status);
    }
    if (status != QUORATE_AGAIN) quorate_pending_free(pending[ended++]);
}

static void print_message(void) {
    quorate_message message;
    quorate_message_info info;
    quorate_status status = quorate_subscriber_next_with_info(subscriber, wait_ns, &message, &info);
    if (status == QUORATE_OK) {
        printf("message %" PRIu64 " %" PRIu64 " %.*s %s\n", message.number, info.sequence,
               (int)message.bytes.length, (const char *)message.bytes.data, info.position);
    } else if (status == QUORATE_CUT) {
        printf("cut %" PRIu64 "\n", message.number);
    } else {
        print_status(status);
    }
}

static void on_alarm(int number) { (void)number; }

static void interrupt_waits(void) {
    struct sigaction action = {.sa_handler = on_alarm, .sa_flags = SA_RESTART};
    struct itimerval timer = {{0, 1000}, {0, 1000}};
    if (sigaction(SIGALRM, &action, NULL) != 0 || setitimer(ITIMER_REAL, &timer, NULL) != 0) abort();
    wait_ns = 3000000;
    puts("ok");
}

int main(int count, char **arguments) {
    if (count != 2) return 2;
    setvbuf(stdout, NULL, _IOLBF, 0);
    check(quorate_config_load(arguments[1], &config));
    check(quorate_config_set_timeout(config, PATIENCE_NS));
    check(quorate_shared_connect(config, &client));
    print_status(quorate_subscriber_new(config, "commands", QUORATE_START_NEW, NULL, &subscriber));

    char line[256];
    while (fgets(line, sizeof line, stdin)) {
        const char *instruction = strtok(line, " \n"), *argument = strtok(NULL, "\n");
        if (strcmp(instruction, "send") == 0 && sent < COMMANDS_MAX) {
            print_status(quorate_shared_send(client, argument, strlen(argument), 0, &pending[sent++]));
        } else if (strcmp(instruction, "result") == 0) {
            print_result();
        } else if (strcmp(instruction, "read") == 0) {
            print_message();
        } else if (strcmp(instruction, "resume") == 0) {
            quorate_subscriber_free(subscriber);
            print_status(quorate_subscriber_resume(config, argument, &subscriber));
        } else if (strcmp(instruction, "interrupt") == 0) {
            interrupt_waits();
        } else {
            return 2;
        }
    }
    quorate_subscriber_free(subscriber);
    quorate_shared_free(client);
    quorate_config_free(config);
    return 0;
}
