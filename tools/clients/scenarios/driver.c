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
static quorate_shared *client, *spare;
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
    case QUORATE_STOPPED:
    case QUORATE_NOT_SENT: puts("not-sent"); break;
    case QUORATE_DENIED: puts("denied"); break;
    case QUORATE_REPLACED: puts("replaced"); break;
    case QUORATE_NUMBER_REUSED: puts("number-reused"); break;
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

static void print_entry(void) {
    quorate_message message;
    quorate_message_info info;
    quorate_message_origin origin;
    do {
        check(quorate_subscriber_next_with_info(subscriber, PATIENCE_NS, &message, &info));
        check(quorate_subscriber_origin(subscriber, &origin));
        printf("%s:%" PRIu64 ":%" PRIu64 " ", origin.stream, message.number, info.sequence);
    } while (!origin.ends_entry);
    puts(info.position);
}

static void print_ticket(void) {
    quorate_pending *asked;
    quorate_reply reply;
    check(quorate_shared_request(client, &(quorate_request){.kind = QUORATE_TICKET}, &asked));
    check(quorate_pending_wait(asked, PATIENCE_NS, &reply));
    printf("ticket %.*s\n", (int)reply.bytes.length, (const char *)reply.bytes.data);
    quorate_pending_free(asked);
}

static void print_takeover(quorate_takeover *takeover) {
    quorate_stored_reply stored;
    uint64_t last_applied;
    check(quorate_takeover_last_applied(takeover, &last_applied));
    printf("took %" PRIu64, last_applied);
    for (size_t index = 0; quorate_takeover_reply(takeover, index, &stored) == QUORATE_OK; index++)
        printf(" %" PRIu64 ":%" PRIu64, stored.number, stored.sequence);
    puts("");
    quorate_takeover_free(takeover);
}

static void take_over(const char *ticket) {
    quorate_takeover *takeover;
    check(quorate_shared_take_over(config, ticket, &spare, &takeover));
    print_takeover(takeover);
}

static void try_over(const char *ticket) {
    quorate_client *polled;
    quorate_takeover *takeover;
    check(quorate_config_set_timeout(config, 300000000));
    print_status(quorate_client_take_over(config, ticket, &polled, &takeover));
    check(quorate_config_set_timeout(config, PATIENCE_NS));
}

static void open_session(const char *arguments) {
    quorate_takeover *takeover;
    char name[65];
    uint64_t timeout_ms;
    if (sscanf(arguments, "%64s %" SCNu64, name, &timeout_ms) != 2) abort();
    quorate_shared_free(spare);
    check(quorate_config_set_timeout(config, timeout_ms * 1000000));
    check(quorate_shared_open_session(config, name, &spare, &takeover));
    check(quorate_config_set_timeout(config, PATIENCE_NS));
    print_takeover(takeover);
}

static void finish_spare(quorate_status (*finish)(const quorate_shared *, quorate_pending **)) {
    quorate_pending *asked;
    quorate_reply reply;
    check(finish(spare, &asked));
    print_status(quorate_pending_wait(asked, PATIENCE_NS, &reply));
    quorate_pending_free(asked);
}

static void print_event(void) {
    static const char *const names[] = {
        [QUORATE_EVENT_CONNECTED] = "connected",       [QUORATE_EVENT_LEADER_CHANGED] = "leader-changed",
        [QUORATE_EVENT_DISCONNECTED] = "disconnected", [QUORATE_EVENT_SESSION_EXPIRED] = "session-expired",
        [QUORATE_EVENT_REPLACED] = "replaced",         [QUORATE_EVENT_OVERFLOWED] = "overflowed",
    };
    quorate_events *events;
    quorate_event event;
    check(quorate_shared_events(client, &events));
    check(quorate_events_next(events, PATIENCE_NS, &event));
    puts(names[event.kind]);
    quorate_events_free(events);
}

static void print_loss(void) {
    quorate_events *events;
    quorate_event event;
    quorate_command_range commands = {0, 0};
    check(quorate_shared_events(client, &events));
    while (commands.first == 0) check(quorate_events_next_range(events, PATIENCE_NS, &event, &commands));
    const char *word = event.kind == QUORATE_EVENT_COMMANDS_LOST ? "lost" : "in-doubt";
    printf("%s %" PRIu64 " %" PRIu64 "\n", word, commands.first, commands.last);
    quorate_events_free(events);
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
        } else if (strcmp(instruction, "all") == 0) {
            quorate_subscriber_free(subscriber);
            print_status(quorate_subscriber_new(config, "*", 1, NULL, &subscriber));
        } else if (strcmp(instruction, "entry") == 0) {
            print_entry();
        } else if (strcmp(instruction, "progress") == 0) {
            char position[QUORATE_POSITION_BYTES];
            check(quorate_subscriber_progress(subscriber, position));
            printf("progress %s\n", position);
        } else if (strcmp(instruction, "ticket") == 0) {
            print_ticket();
        } else if (strcmp(instruction, "take-over") == 0) {
            take_over(argument);
        } else if (strcmp(instruction, "try-over") == 0) {
            try_over(argument);
        } else if (strcmp(instruction, "open") == 0) {
            open_session(argument);
        } else if (strcmp(instruction, "fail") == 0) {
            finish_spare(quorate_shared_close);
        } else if (strcmp(instruction, "end") == 0) {
            finish_spare(quorate_shared_end_session);
        } else if (strcmp(instruction, "rejoin") == 0) {
            check(quorate_config_set_ticket(config, argument));
            print_status(quorate_shared_connect(config, &spare));
        } else if (strcmp(instruction, "swap") == 0) {
            quorate_shared *other = spare;
            spare = client;
            client = other;
            puts("ok");
        } else if (strcmp(instruction, "event") == 0) {
            print_event();
        } else if (strcmp(instruction, "loss") == 0) {
            print_loss();
        } else if (strcmp(instruction, "interrupt") == 0) {
            interrupt_waits();
        } else {
            return 2;
        }
    }
    quorate_subscriber_free(subscriber);
    quorate_shared_free(client);
    quorate_shared_free(spare);
    quorate_config_free(config);
    return 0;
}
