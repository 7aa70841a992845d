/* Tests of the C interface: `client CASE`, in a directory with client.toml and group/. See test_c.py. */
#define _POSIX_C_SOURCE 200809L
#include <poll.h>
#include <pthread.h>
#include <quorate.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#define SECOND UINT64_C(1000000000)
#define PATIENCE (60 * SECOND)

#define CHECK(condition)                                                                       \
    do {                                                                                       \
        if (!(condition)) {                                                                    \
            fprintf(stderr, "line %d: %s (%s)\n", __LINE__, #condition, quorate_last_error()); \
            exit(1);                                                                           \
        }                                                                                      \
    } while (0)
#define OK(call) CHECK((call) == QUORATE_OK)
#define FAILS(call, status, text) CHECK((call) == (status) && strstr(quorate_last_error(), text))

/* Only in unoptimised builds of the library. */
quorate_status quorate_test_panic(const quorate_client *client);

static quorate_config *config;

static void pause_ms(long ms) {
    nanosleep(&(struct timespec){ms / 1000, ms % 1000 * 1000000}, NULL);
}

static void tell_test(const char *word) {
    puts(word);
    fflush(stdout);
    CHECK(getchar() == '\n');
}

static bool equals(quorate_bytes bytes, const char *text) {
    return bytes.length == strlen(text) && memcmp(bytes.data, text, bytes.length) == 0;
}

static uint64_t first_word(quorate_bytes bytes) {
    uint64_t word;
    CHECK(bytes.length >= sizeof word);
    memcpy(&word, bytes.data, sizeof word);
    return word;
}

static const char *command(uint64_t number) {
    static char text[32];
    snprintf(text, sizeof text, "command-%lu", (unsigned long)number);
    return text;
}

static quorate_answer next_answer(quorate_client *client) {
    quorate_answer answer;
    quorate_status status;
    while ((status = quorate_client_poll(client, SECOND, &answer)) == QUORATE_AGAIN) {}
    OK(status);
    return answer;
}

/* Sends again while the client reconnects, which a stalled host can cause at any time. */
static quorate_status send_when_connected(quorate_client *client, const void *data, size_t length) {
    quorate_status status;
    quorate_answer answer;
    while ((status = quorate_client_send(client, data, length, NULL)) == QUORATE_AGAIN)
        CHECK(quorate_client_poll(client, SECOND, &answer) == QUORATE_AGAIN);
    return status;
}

enum { COMMANDS = 1000, BEFORE_CRASH = 400 };
static uint64_t sent, answered, sequences[COMMANDS];

static bool send_next(quorate_client *client) {
    uint64_t request;
    const char *text = command(sent);
    quorate_status status = quorate_client_send(client, text, strlen(text), &request);
    if (status == QUORATE_AGAIN) return false;
    OK(status);
    CHECK(request == ++sent);
    return true;
}

/* Keeps as many commands in flight as the client takes, until `until` have been sent and `replies` answered. */
static void pump(quorate_client *client, uint64_t until, uint64_t replies) {
    while (sent < until || answered < replies) {
        while (sent < until && send_next(client)) {}
        quorate_answer answer;
        quorate_status status = quorate_client_poll(client, SECOND / 10, &answer);
        if (status == QUORATE_AGAIN) continue;
        OK(status);
        OK(answer.status);
        CHECK(answer.request == answered + 1 && first_word(answer.reply) == answer.sequence);
        sequences[answered++] = answer.sequence;
    }
}

static void check_log(const char *directory) {
    quorate_log *log;
    OK(quorate_log_open(directory, sequences[0], &log));
    for (uint64_t found = 0; found < COMMANDS;) {
        quorate_entry entry;
        quorate_status status = quorate_log_next(log, &entry);
        if (status == QUORATE_AGAIN) {
            pause_ms(10);
            continue;
        }
        OK(status);
        if (!equals(entry.kind, "command")) continue;
        CHECK(entry.sequence == sequences[found] && entry.client_sequence == found + 1);
        CHECK(equals(entry.payload, command(found++)));
    }
    quorate_log_free(log);
}

static void failover(void) {
    quorate_client *client;
    quorate_subscriber *subscriber;
    OK(quorate_client_connect(config, &client));
    OK(quorate_subscriber_new(config, "commands", 1, NULL, &subscriber));

    pump(client, BEFORE_CRASH, BEFORE_CRASH - 100);
    /* A command that is accepted shows that the client is connected, and only a poll can change that. */
    while (!send_next(client)) pump(client, sent + 1, 0);
    uint64_t before_stop = sent;
    OK(quorate_client_flush(client));
    tell_test("stop");
    while (sent < COMMANDS && send_next(client)) {}
    OK(quorate_client_flush(client));
    CHECK(sent > before_stop);
    tell_test("kill");
    pump(client, COMMANDS, COMMANDS);

    uint64_t request;
    quorate_answer answer;
    while (quorate_client_query(client, NULL, 0, &request) == QUORATE_AGAIN) quorate_client_poll(client, SECOND, &answer);
    answer = next_answer(client);
    CHECK(answer.request == request && request > COMMANDS && first_word(answer.reply) == COMMANDS);
    quorate_client_free(client);

    for (uint64_t number = 1; number <= COMMANDS; number++) {
        quorate_message message;
        OK(quorate_subscriber_next(subscriber, PATIENCE, &message));
        CHECK(message.number == number && equals(message.bytes, command(number - 1)));
    }
    bool caught_up;
    OK(quorate_subscriber_is_caught_up(subscriber, &caught_up));
    CHECK(caught_up);
    quorate_subscriber_free(subscriber);

    char survivor[256];
    CHECK(scanf("%255s", survivor) == 1);
    check_log(survivor);
}

static void *send_hundred(void *shared) {
    for (int i = 0; i < 100; i++) {
        quorate_pending *pending;
        quorate_reply reply;
        OK(quorate_shared_send(shared, "thread", 6, 0, &pending));
        OK(quorate_pending_wait(pending, UINT64_MAX, &reply));
        quorate_pending_free(pending);
    }
    return NULL;
}

static uint64_t count_commands(quorate_shared *shared, quorate_notifier *notifier) {
    quorate_pending *pending;
    quorate_reply reply;
    uint64_t token;
    struct pollfd wait = {.events = POLLIN};
    OK(quorate_notifier_descriptor(notifier, &wait.fd));
    OK(quorate_shared_query(shared, NULL, 0, 0, &pending));
    OK(quorate_pending_notify(pending, notifier, 77));
    CHECK(poll(&wait, 1, 60000) == 1);
    OK(quorate_notifier_next(notifier, &token));
    CHECK(token == 77 && quorate_notifier_next(notifier, &token) == QUORATE_AGAIN && poll(&wait, 1, 0) == 0);
    OK(quorate_pending_wait(pending, 0, &reply));
    uint64_t count = first_word(reply.bytes);
    quorate_pending_free(pending);
    return count;
}

static void shared_by_threads(void) {
    quorate_shared *shared;
    quorate_notifier *notifier;
    OK(quorate_shared_connect(config, &shared));
    OK(quorate_notifier_new(&notifier));
    uint64_t before = count_commands(shared, notifier);
    pthread_t threads[3];
    for (int i = 0; i < 3; i++) CHECK(pthread_create(&threads[i], NULL, send_hundred, shared) == 0);
    for (int i = 0; i < 3; i++) CHECK(pthread_join(threads[i], NULL) == 0);
    CHECK(count_commands(shared, notifier) == before + 300);

    quorate_pending *closed;
    quorate_reply reply;
    OK(quorate_shared_close(shared, &closed));
    quorate_shared_free(shared);
    quorate_notifier_free(notifier);
    OK(quorate_pending_wait(closed, PATIENCE, &reply));
    quorate_pending_free(closed);
}

/* The library's thread exits shortly after its handle is freed. */
static void wait_until_single_threaded(void) {
    for (int threads = 0; threads != 1; pause_ms(10)) {
        char line[256];
        FILE *status = fopen("/proc/self/status", "r");
        CHECK(status);
        while (fgets(line, sizeof line, status)) sscanf(line, "Threads: %d", &threads);
        fclose(status);
    }
}

static atomic_bool has_collided;

static void *poll_until_collision(void *client) {
    quorate_answer answer;
    while (!has_collided) quorate_client_poll(client, SECOND / 5, &answer);
    return NULL;
}

/* Against a book whose commands are limited to 4,096 bytes. */
static void bad_arguments(void) {
    static char big[2 << 20];
    quorate_config *other = config;
    FAILS(quorate_config_load(NULL, &other), QUORATE_INVALID, "`path` is NULL");
    CHECK(other == NULL);
    FAILS(quorate_config_load("client.toml", NULL), QUORATE_INVALID, "`config` is NULL");
    FAILS(quorate_config_load("missing.toml", &other), QUORATE_FILE, "missing.toml");
    FAILS(quorate_config_load("group/node-0.toml", &other), QUORATE_FILE, "quorate config client");
    memset(big, 'x', 5000);
    FAILS(quorate_config_load(big, &other), QUORATE_FILE, "xxx");
    FAILS(quorate_config_set_name(config, big), QUORATE_INVALID, "5000 bytes");
    FAILS(quorate_config_set_name(config, "\xff"), QUORATE_INVALID, "UTF-8");
    FAILS(quorate_config_set_name(NULL, "name"), QUORATE_INVALID, "`config`");
    FAILS(quorate_config_set_timeout(config, 0), QUORATE_INVALID, "greater than 0");
    FAILS(quorate_config_set_shared_memory(NULL, true), QUORATE_INVALID, "`config`");

    quorate_client *client;
    quorate_shared *shared;
    OK(quorate_config_load("client.toml", &other));
    OK(quorate_config_set_credential_file(other, "missing.credential"));
    FAILS(quorate_client_connect(other, &client), QUORATE_DENIED, "missing.credential");
    FAILS(quorate_shared_connect(other, &shared), QUORATE_DENIED, "missing.credential");
    quorate_config_free(other);
    FAILS(quorate_client_connect(NULL, &client), QUORATE_INVALID, "`config`");

    quorate_answer answer;
    OK(quorate_config_set_timeout(config, UINT64_MAX));
    OK(quorate_client_connect(config, &client));
    FAILS(quorate_client_send(NULL, "x", 1, NULL), QUORATE_INVALID, "`client`");
    FAILS(quorate_client_send(client, NULL, 1, NULL), QUORATE_INVALID, "`data`");
    FAILS(quorate_client_send(client, "x", (size_t)-1, NULL), QUORATE_INVALID, "negative");
    FAILS(send_when_connected(client, big, 4097), QUORATE_TOO_LONG, "4096");
    FAILS(quorate_client_query(client, big, sizeof big, NULL), QUORATE_TOO_LONG, "limit");
    FAILS(quorate_client_poll(client, 0, NULL), QUORATE_INVALID, "`answer`");
    FAILS(quorate_client_poll(client, 0, &answer), QUORATE_AGAIN, "no answer");
    FAILS(quorate_client_flush(NULL), QUORATE_INVALID, "`client`");
    OK(send_when_connected(client, "?", 1));
    answer = next_answer(client);
    CHECK(answer.request == 1 && answer.status == QUORATE_REJECTED && answer.rejection != 0);

    pthread_t thread;
    CHECK(pthread_create(&thread, NULL, poll_until_collision, client) == 0);
    while (quorate_client_flush(client) == QUORATE_OK) pause_ms(1);
    CHECK(strstr(quorate_last_error(), "another thread"));
    has_collided = true;
    CHECK(pthread_join(thread, NULL) == 0);
    quorate_client_free(client);

    quorate_pending *pending;
    quorate_reply reply;
    OK(quorate_shared_connect(config, &shared));
    FAILS(quorate_shared_send(NULL, "x", 1, 0, &pending), QUORATE_INVALID, "`shared`");
    FAILS(quorate_shared_send(shared, "x", 1, 0, NULL), QUORATE_INVALID, "`pending`");
    FAILS(quorate_shared_send(shared, big, sizeof big, 0, &pending), QUORATE_TOO_LONG, "limit");
    FAILS(quorate_pending_wait(NULL, 0, &reply), QUORATE_INVALID, "`pending`");
    OK(quorate_shared_send(shared, big, 4097, UINT64_MAX, &pending));
    FAILS(quorate_pending_notify(pending, NULL, 0), QUORATE_INVALID, "`notifier`");
    FAILS(quorate_pending_wait(pending, PATIENCE, &reply), QUORATE_NOT_SENT, "4096");
    quorate_pending_free(pending);
    OK(quorate_shared_send(shared, "?", 1, 0, &pending));
    CHECK(quorate_pending_wait(pending, PATIENCE, &reply) == QUORATE_REJECTED && reply.rejection == answer.rejection);
    quorate_pending_free(pending);
    quorate_shared_free(shared);

    quorate_subscriber *subscriber;
    quorate_message message;
    FAILS(quorate_subscriber_new(config, "Not A Stream", 1, NULL, &subscriber), QUORATE_INVALID, "Not A Stream");
    FAILS(quorate_subscriber_new(config, NULL, 1, NULL, &subscriber), QUORATE_INVALID, "`stream`");
    FAILS(quorate_subscriber_next(NULL, 0, &message), QUORATE_INVALID, "`subscriber`");
    OK(quorate_subscriber_new(config, "@alice", 1, NULL, &subscriber));
    FAILS(quorate_subscriber_next(subscriber, PATIENCE, &message), QUORATE_DENIED, "denied");
    quorate_subscriber_free(subscriber);

    quorate_log *log;
    quorate_entry entry;
    FAILS(quorate_log_open("missing", 0, &log), QUORATE_FILE, "missing");
    FAILS(quorate_log_open("client.toml", 0, &log), QUORATE_FILE, "client.toml");
    FAILS(quorate_log_next(NULL, &entry), QUORATE_INVALID, "`log`");
    OK(quorate_log_open("group/node-0", UINT64_MAX, &log));
    FAILS(quorate_log_next(log, &entry), QUORATE_AGAIN, "end of the log");
    quorate_log_free(log);

    quorate_bytes item, rest = {(const uint8_t *)"\2\0\0\0ab\0\0\0\0\7\0\0\0c", 15};
    CHECK(quorate_batch_next(&rest, &item) == QUORATE_OK && equals(item, "ab"));
    CHECK(quorate_batch_next(&rest, &item) == QUORATE_OK && equals(item, ""));
    FAILS(quorate_batch_next(&rest, &item), QUORATE_CORRUPT, "batch");

    quorate_config_free(NULL);
    quorate_client_free(NULL);
    quorate_shared_free(NULL);
    quorate_pending_free(NULL);
    quorate_notifier_free(NULL);
    quorate_subscriber_free(NULL);
    quorate_log_free(NULL);
}

static void panic(void) {
    quorate_client *client;
    OK(quorate_client_connect(config, &client));
    FAILS(quorate_test_panic(client), QUORATE_PANIC, "requested by a test");
    FAILS(quorate_client_send(client, "x", 1, NULL), QUORATE_PANIC, "free this handle");
    quorate_client_free(client);

    OK(quorate_client_connect(config, &client));
    OK(send_when_connected(client, "x", 1));
    OK(next_answer(client).status);
    quorate_client_free(client);
}

/* While it returns buffered messages, the subscriber writes heartbeats to a node that has died. */
static void slow_subscriber(void) {
    quorate_subscriber *subscriber;
    quorate_message message;
    OK(quorate_subscriber_new(config, "commands", QUORATE_START_OLDEST, NULL, &subscriber));
    for (uint64_t number = 1; number <= 100; number++) {
        OK(quorate_subscriber_next(subscriber, PATIENCE, &message));
        CHECK(message.number == number);
        if (number == 1) tell_test("kill");
        if (number < 64 && number % 16 == 1) pause_ms(600);
    }
    quorate_subscriber_free(subscriber);
}

int main(int argc, char **argv) {
    CHECK(argc == 2);
    OK(quorate_config_load("client.toml", &config));
    OK(quorate_config_set_timeout(config, PATIENCE));
    if (strcmp(argv[1], "failover") == 0) failover();
    else if (strcmp(argv[1], "threads") == 0) shared_by_threads();
    else if (strcmp(argv[1], "bad-arguments") == 0) bad_arguments();
    else if (strcmp(argv[1], "panic") == 0) panic();
    else if (strcmp(argv[1], "slow-subscriber") == 0) slow_subscriber();
    else CHECK(!"unknown case");
    quorate_config_free(config);
    wait_until_single_threaded();
    return 0;
}
