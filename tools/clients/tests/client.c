/* Tests of the C interface: `client CASE`, in a directory with client.toml and group/. See test_c.py. */
#define _XOPEN_SOURCE 700
#include <poll.h>
#include <pthread.h>
#include <quorate.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/time.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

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
    OK(quorate_client_flush(client));
    tell_test("stop");
    while (sent < COMMANDS && send_next(client)) {}
    OK(quorate_client_flush(client));
    tell_test("kill");
    pump(client, COMMANDS, COMMANDS);

    uint64_t request;
    quorate_answer answer;
    while (quorate_client_query(client, NULL, 0, &request) == QUORATE_AGAIN) quorate_client_poll(client, SECOND, &answer);
    answer = next_answer(client);
    CHECK(answer.request == request && request > COMMANDS && first_word(answer.reply) == COMMANDS);
    quorate_client_free(client);

    for (uint64_t number = 1, entry = 0; number <= COMMANDS; number++) {
        quorate_message message;
        quorate_message_info info;
        OK(quorate_subscriber_next_with_info(subscriber, PATIENCE, &message, &info));
        CHECK(message.number == number && equals(message.bytes, command(number - 1)));
        CHECK(info.sequence > entry && info.timestamp_ns > 0);
        entry = info.sequence;
        if (number == BEFORE_CRASH) {
            quorate_subscriber_free(subscriber);
            OK(quorate_subscriber_resume(config, info.position, &subscriber));
        }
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
    FAILS(quorate_config_set_gather(NULL, false), QUORATE_INVALID, "`config`");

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
    FAILS(quorate_subscriber_resume(config, "commands:7", &subscriber), QUORATE_INVALID, "commands:7");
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

static quorate_bytes text_bytes(const char *text) {
    return (quorate_bytes){(const uint8_t *)text, strlen(text)};
}

static quorate_request json(uint32_t kind, const char *text) {
    return (quorate_request){.kind = kind, .json = true, .data = text, .length = strlen(text)};
}

/* The last request of `ask`, and its reply. */
static quorate_pending *asked;
static quorate_reply got;

static quorate_status ask(quorate_shared *shared, quorate_request request) {
    quorate_pending_free(asked);
    quorate_status status = quorate_shared_request(shared, &request, &asked);
    return status == QUORATE_OK ? quorate_pending_wait(asked, PATIENCE, &got) : status;
}

static uint64_t applied(quorate_shared *shared) {
    OK(ask(shared, (quorate_request){.kind = QUORATE_QUERY}));
    return first_word(got.bytes);
}

#define OPEN(account) "{\"Open\":{\"account\":" #account ",\"balance\":" #account "}}"

static void collect_many(quorate_shared *shared) {
    quorate_queue *queue;
    quorate_result results[4];
    quorate_span span = {0};
    char replies[4];
    size_t one = strlen(OPEN(904)), lengths[] = {one, one, one, one + 4};
    quorate_request many = json(QUORATE_COMMANDS, OPEN(904) OPEN(904) OPEN(905) OPEN(90006));
    many.lengths = lengths;
    many.count = 3;
    OK(quorate_queue_new(&queue));
    FAILS(quorate_queue_request(queue, shared, &many, 10), QUORATE_INVALID, "sum of `lengths`");
    FAILS(quorate_queue_read(queue, 1, 0, results, 4, replies, 4, &span), QUORATE_INVALID, "`from`");
    many.count = 4;
    FAILS(ask(shared, many), QUORATE_INVALID, "`kind`");
    OK(quorate_queue_request(queue, shared, &many, 10));
    quorate_status expected[] = {QUORATE_OK, QUORATE_REJECTED, QUORATE_OK, QUORATE_AGAIN};
    for (uint64_t from = 0; from < 4; from++) {
        OK(quorate_queue_read(queue, from, PATIENCE, results, 4, replies, sizeof replies, &span));
        CHECK(span.first == from && results[0].token == 10 + from && results[0].status == expected[from]);
        if (from == 2) CHECK(results[0].length == 3 && memcmp(replies, "905", 3) == 0);
    }
    OK(quorate_queue_pending(queue, 3, &asked));
    quorate_queue_free(queue);
    CHECK(quorate_pending_wait(asked, 0, &got) == QUORATE_OK && equals(got.bytes, "90006"));
}

static void polled_batch(quorate_schema *schema) {
    char data[32];
    size_t lengths[2], length;
    FAILS(quorate_schema_encode(schema, "command", text_bytes(OPEN(907)), NULL, 0, &length), QUORATE_TOO_LONG, "5 bytes");
    FAILS(quorate_schema_encode(schema, "order", text_bytes("1"), data, 16, &length), QUORATE_INVALID, "`part`");
    FAILS(quorate_schema_decode(schema, "stream:x", text_bytes("1"), data, 16, &length), QUORATE_UNTYPED, "stream:x");
    OK(quorate_schema_encode(schema, "command", text_bytes(OPEN(907)), data, 16, &lengths[0]));
    OK(quorate_schema_encode(schema, "command", text_bytes(OPEN(908)), data + lengths[0], 16, &lengths[1]));
    quorate_client *client;
    quorate_status status;
    OK(quorate_client_connect(config, &client));
    while ((status = quorate_client_send_batch(client, data, 10, lengths, 2, NULL)) == QUORATE_AGAIN) pause_ms(10);
    OK(status);
    quorate_bytes item, rest = next_answer(client).reply;
    OK(quorate_batch_next(&rest, &item));
    OK(quorate_batch_next(&rest, &item));
    OK(quorate_schema_decode(schema, "reply", item, data, sizeof data, &length));
    CHECK(length == 3 && memcmp(data, "908", 3) == 0);
    quorate_client_free(client);
}

/* Against the ledger. */
static void typed(void) {
    quorate_shared *shared;
    quorate_reply_info info;
    quorate_gateway *gateway;
    OK(quorate_gateway_new(config, &gateway));
    OK(quorate_gateway_session(gateway, config, &shared));
    quorate_gateway_free(gateway);
    CHECK(ask(shared, json(QUORATE_COMMAND, OPEN(901))) == QUORATE_OK && equals(got.bytes, "901"));
    CHECK(ask(shared, json(QUORATE_COMMAND, OPEN(901))) == QUORATE_REJECTED);
    CHECK(got.rejection == QUORATE_SERVICE_ERROR && equals(got.bytes, "{\"Exists\":901}"));
    CHECK(ask(shared, json(QUORATE_COMMAND, OPEN(-1))) == QUORATE_INVALID && equals(got.bytes, "Open.account"));

    quorate_request request = json(QUORATE_BATCH, OPEN(902) OPEN(903));
    request.lengths = (size_t[]){request.length / 2, request.length / 2};
    request.count = 2;
    CHECK(ask(shared, request) == QUORATE_OK && equals(got.bytes, "[902,903]"));
    OK(quorate_pending_info(asked, &info));

    quorate_demand demand = {UINT64_MAX, info.sequence, PATIENCE, 2};
    quorate_status status;
    request = json(QUORATE_LOCAL_QUERY, "903");
    request.demand = &demand;
    while ((status = ask(shared, request)) == QUORATE_UNAVAILABLE) {} /* a node of a stalled host seems silent */
    CHECK(status == QUORATE_OK && equals(got.bytes, "903"));
    CHECK(quorate_pending_info(asked, &info) == QUORATE_OK && info.node == 2 && info.sequence >= demand.at_least);

    collect_many(shared);
    quorate_schema *schema;
    OK(ask(shared, (quorate_request){.kind = QUORATE_SCHEMA}));
    OK(quorate_schema_new(got.bytes, &schema));
    polled_batch(schema);
    quorate_schema_free(schema);
    quorate_shared_free(shared);
}

/* Sends one command, and waits without polling until it is applied. */
static void send_unpolled(quorate_client *client, quorate_shared *observer) {
    uint64_t before = applied(observer);
    OK(send_when_connected(client, "unpolled", 8));
    while (applied(observer) == before) pause_ms(10);
}

static void rare_poll(void) {
    quorate_client *client;
    quorate_shared *observer;
    OK(quorate_shared_connect(config, &observer));
    OK(quorate_client_connect(config, &client));
    send_unpolled(client, observer);
    OK(next_answer(client).status);
    quorate_client_free(client);
    quorate_shared_free(observer);
}

/* The first client's thread has the answer, but its program has not. */
static void resume(void) {
    quorate_client *client;
    quorate_shared *observer;
    quorate_ticket ticket;
    OK(quorate_shared_connect(config, &observer));
    OK(quorate_client_connect(config, &client));
    send_unpolled(client, observer);
    uint64_t count = applied(observer);
    pause_ms(100);
    OK(quorate_client_ticket(client, &ticket));
    OK(quorate_client_detach(client));
    quorate_client_free(client);

    FAILS(quorate_config_set_ticket(config, "1-2"), QUORATE_INVALID, "ticket");
    OK(quorate_config_set_ticket(config, ticket.text));
    OK(quorate_client_connect(config, &client));
    OK(send_when_connected(client, "unpolled", 8));
    OK(next_answer(client).status);
    CHECK(applied(observer) == count);
    quorate_client_free(client);
    quorate_shared_free(observer);
}

static void expect_event(quorate_events *events, uint32_t kind) {
    quorate_event event;
    do OK(quorate_events_next(events, PATIENCE, &event));
    while (event.kind != kind && event.kind <= QUORATE_EVENT_DISCONNECTED);
    CHECK(event.kind == kind && event.session > 0);
}

static void expect_takeover(quorate_takeover *takeover, uint64_t last, uint64_t sequence) {
    quorate_stored_reply stored = {0};
    uint64_t number;
    CHECK(quorate_takeover_last_applied(takeover, &number) == QUORATE_OK && number == last);
    for (size_t index = 0; quorate_takeover_reply(takeover, index, &stored) == QUORATE_OK; index++) {}
    CHECK(stored.number == last && stored.status == QUORATE_OK);
    CHECK(stored.sequence == sequence && first_word(stored.reply) == sequence);
    quorate_takeover_free(takeover);
}

/* The session passes from a polled client to a gateway, and then to another polled client. */
static void take_over(void) {
    quorate_client *first, *third;
    quorate_shared *second;
    quorate_gateway *gateway;
    quorate_takeover *takeover;
    quorate_events *events;
    quorate_ticket ticket;
    quorate_answer answer;
    OK(quorate_client_connect(config, &first));
    OK(quorate_client_events(first, &events));
    OK(quorate_client_ticket(first, &ticket));
    OK(send_when_connected(first, "one", 3));
    uint64_t sequence = next_answer(first).sequence;

    OK(quorate_gateway_new(config, &gateway));
    FAILS(quorate_gateway_take_over(gateway, config, "1-2", &second, &takeover), QUORATE_INVALID, "ticket");
    CHECK(second == NULL && takeover == NULL);
    OK(quorate_gateway_take_over(gateway, config, ticket.text, &second, &takeover));
    expect_takeover(takeover, 1, sequence);
    expect_event(events, QUORATE_EVENT_REPLACED);
    CHECK(quorate_client_poll(first, PATIENCE, &answer) == QUORATE_CLOSED);
    CHECK(quorate_client_stopped(first) == QUORATE_REPLACED);
    quorate_client_free(first);
    quorate_events_free(events);

    OK(quorate_shared_stopped(second));
    OK(quorate_shared_events(second, &events));
    OK(ask(second, (quorate_request){.data = "two", .length = 3}));
    sequence = first_word(got.bytes);
    OK(quorate_client_take_over(config, ticket.text, &third, &takeover));
    expect_takeover(takeover, 2, sequence);
    CHECK(ask(second, (quorate_request){.data = "late", .length = 4}) == QUORATE_REPLACED);
    expect_event(events, QUORATE_EVENT_REPLACED);
    quorate_shared_free(second);
    CHECK(quorate_events_next(events, PATIENCE, &(quorate_event){0}) == QUORATE_CLOSED);
    OK(send_when_connected(third, "three", 5));
    answer = next_answer(third);
    CHECK(answer.status == QUORATE_OK && answer.request == 3);
    quorate_client_free(third);

    CHECK(quorate_shared_take_over(config, "fffff-1-1-1", &second, &takeover) == QUORATE_EXPIRED);
    CHECK(quorate_client_take_over(config, "fffff-1-1-1", &third, &takeover) == QUORATE_EXPIRED);
    quorate_events_free(events);
    quorate_gateway_free(gateway);
}

static void named(void) {
    quorate_shared *first, *third;
    quorate_client *second;
    quorate_gateway *gateway;
    quorate_takeover *takeover;
    uint64_t last_applied;
    OK(quorate_gateway_new(config, &gateway));
    FAILS(quorate_gateway_open_session(gateway, config, "", &first, &takeover), QUORATE_INVALID, "name");
    FAILS(quorate_client_open_session(config, NULL, &second, &takeover), QUORATE_INVALID, "name");
    OK(quorate_gateway_open_session(gateway, config, "named", &first, &takeover));
    quorate_takeover_free(takeover);
    OK(ask(first, (quorate_request){.data = "one", .length = 3}));
    uint64_t sequence = first_word(got.bytes);
    OK(ask(first, (quorate_request){.kind = QUORATE_CLOSE}));
    CHECK(ask(first, (quorate_request){.data = "late", .length = 4}) == QUORATE_CLOSED);

    OK(quorate_client_open_session(config, "named", &second, &takeover));
    expect_takeover(takeover, 1, sequence);
    OK(quorate_client_end_session(second));
    OK(quorate_shared_open_session(config, "named", &third, &takeover));
    CHECK(quorate_takeover_last_applied(takeover, &last_applied) == QUORATE_OK && last_applied == 0);
    OK(ask(third, (quorate_request){.kind = QUORATE_END_SESSION}));
    quorate_takeover_free(takeover);
    quorate_shared_free(first);
    quorate_client_free(second);
    quorate_shared_free(third);
    quorate_gateway_free(gateway);
}

static void reused_number(void) {
    quorate_client *first, *second;
    quorate_ticket ticket;
    OK(quorate_client_connect(config, &first));
    OK(quorate_client_ticket(first, &ticket));
    OK(send_when_connected(first, "buy", 3));
    OK(next_answer(first).status);
    OK(quorate_config_set_ticket(config, ticket.text));
    OK(quorate_client_connect(config, &second));
    OK(send_when_connected(second, "cancel", 6));
    CHECK(next_answer(second).status == QUORATE_NUMBER_REUSED);
    quorate_client_free(second);
    quorate_client_free(first);
}

static void strict_order(void) {
    static char large[2 << 20];
    quorate_shared *shared;
    quorate_pending *pending;
    size_t queued;
    OK(quorate_config_set_strict_order(config, true));
    OK(quorate_shared_connect(config, &shared));
    uint64_t before = applied(shared);
    for (int i = 0; i < 100; i++) {
        OK(quorate_shared_wait_room(shared, PATIENCE));
        CHECK(quorate_shared_queued_requests(shared, &queued) == QUORATE_OK && queued <= 16);
        OK(quorate_shared_send(shared, large, 65536, 0, &pending));
        if (i < 99) quorate_pending_free(pending);
    }
    CHECK(quorate_shared_send(shared, large, sizeof large, 0, &(quorate_pending *){NULL}) == QUORATE_TOO_LONG);
    CHECK(ask(shared, (quorate_request){.data = "late", .length = 4}) == QUORATE_STOPPED);
    OK(quorate_pending_wait(pending, PATIENCE, &got));
    CHECK(quorate_shared_stopped(shared) == QUORATE_STOPPED && applied(shared) == before + 100);
    quorate_pending_free(pending);
    quorate_shared_free(shared);

    // A call with a wrong argument leaves a gap too, but only if it has a command.
    for (int call = 0; call < 3; call++) {
        quorate_request command = {.data = "lost", .length = 4}, query = {.kind = QUORATE_QUERY};
        OK(quorate_shared_connect(config, &shared));
        CHECK(quorate_shared_request(shared, &query, NULL) == QUORATE_INVALID);
        OK(quorate_shared_stopped(shared));
        if (call == 0) CHECK(quorate_shared_send(shared, "lost", 4, 0, NULL) == QUORATE_INVALID);
        if (call == 1) CHECK(quorate_shared_request(shared, &command, NULL) == QUORATE_INVALID);
        if (call == 2) CHECK(quorate_queue_send(NULL, shared, "lost", 4, 0) == QUORATE_INVALID);
        CHECK(ask(shared, (quorate_request){.data = "late", .length = 4}) == QUORATE_STOPPED);
        quorate_shared_free(shared);
    }
}

static void fixed_start(void) {
    quorate_shared *shared;
    quorate_subscriber *subscriber;
    quorate_message message;
    OK(quorate_shared_connect(config, &shared));
    OK(quorate_subscriber_new(config, "commands", QUORATE_START_NEW, NULL, &subscriber));
    OK(ask(shared, (quorate_request){.data = "after", .length = 5}));
    pause_ms(50);
    do OK(quorate_subscriber_next(subscriber, PATIENCE, &message));
    while (!equals(message.bytes, "after"));
    quorate_subscriber_free(subscriber);
    quorate_shared_free(shared);
}

static void exit_early(void) {
    quorate_client *client;
    quorate_shared *shared;
    quorate_queue *queue;
    OK(quorate_client_connect(config, &client));
    OK(quorate_shared_new(config, &shared));
    OK(quorate_queue_new(&queue));
    for (int i = 0; i < 3000; i++) OK(quorate_queue_send(queue, shared, "x", 1, 0));
    OK(send_when_connected(client, "x", 1));
    exit(0);
}

static void *send_for_ever(void *shared) {
    quorate_queue *queue;
    OK(quorate_queue_new(&queue));
    while (quorate_queue_send(queue, shared, "x", 1, 0) == QUORATE_OK) pause_ms(2);
    return NULL;
}

static void exit_while_sending(void) {
    quorate_shared *shared;
    pthread_t thread;
    OK(quorate_shared_connect(config, &shared));
    CHECK(pthread_create(&thread, NULL, send_for_ever, shared) == 0);
    pause_ms(100);
    exit(0);
}

static void forked(void) {
    quorate_client *client;
    int status;
    OK(quorate_client_connect(config, &client));
    OK(send_when_connected(client, "x", 1));
    if (fork() == 0) {
        FAILS(quorate_client_flush(client), QUORATE_INVALID, "fork()");
        quorate_client_free(client);
        OK(quorate_finish());
        exit(0);
    }
    CHECK(wait(&status) > 0 && status == 0);
    OK(next_answer(client).status);
    OK(send_when_connected(client, "x", 1));
    OK(next_answer(client).status);
    quorate_client_free(client);
}

static void on_alarm(int number) {
    (void)number;
    quorate_interrupt(true);
}

#define INTERRUPTED(call)                                                           \
    do {                                                                            \
        quorate_status status;                                                      \
        setitimer(ITIMER_REAL, &(struct itimerval){.it_value = {0, 20000}}, NULL);  \
        if ((status = (call)) == QUORATE_AGAIN) status = (call); /* a reconnect */  \
        CHECK(status == QUORATE_INTERRUPTED);                                       \
        quorate_interrupt(false);                                                   \
    } while (0)

static void interrupt(void) {
    quorate_client *client, *no_client;
    quorate_shared *shared, *no_shared;
    quorate_subscriber *subscriber;
    quorate_answer answer;
    quorate_message message;
    CHECK(sigaction(SIGALRM, &(struct sigaction){.sa_handler = on_alarm}, NULL) == 0);
    OK(quorate_client_connect(config, &client));
    OK(quorate_shared_connect(config, &shared));
    tell_test("freeze");
    OK(quorate_shared_send(shared, "late", 4, 0, &asked));
    INTERRUPTED(quorate_client_connect(config, &no_client));
    INTERRUPTED(quorate_shared_connect(config, &no_shared));
    INTERRUPTED(quorate_subscriber_new(config, "commands", QUORATE_START_NEW, NULL, &subscriber));
    OK(quorate_subscriber_new(config, "commands", 1, NULL, &subscriber));
    INTERRUPTED(quorate_subscriber_next(subscriber, PATIENCE, &message));
    INTERRUPTED(quorate_client_poll(client, PATIENCE, &answer));
    INTERRUPTED(quorate_pending_wait(asked, PATIENCE, &got));
    tell_test("thaw");
    OK(quorate_pending_wait(asked, PATIENCE, &got));
    CHECK(quorate_subscriber_next(subscriber, PATIENCE, &message) == QUORATE_OK && equals(message.bytes, "late"));
    quorate_subscriber_free(subscriber);
    quorate_client_free(client);
    quorate_shared_free(shared);
}

/* Sends a command, and returns whether it has expired. Otherwise it must have been applied. */
static bool expires(const quorate_shared *shared) {
    quorate_pending *pending;
    quorate_reply reply;
    OK(quorate_shared_send(shared, "order", 5, 0, &pending));
    quorate_status status = quorate_pending_wait(pending, PATIENCE, &reply);
    CHECK(status == QUORATE_OK || (status == QUORATE_REJECTED && reply.rejection == QUORATE_COMMAND_EXPIRED));
    quorate_pending_free(pending);
    return status == QUORATE_REJECTED;
}

static bool expires_polled(quorate_client *client) {
    OK(send_when_connected(client, "order", 5));
    quorate_answer answer = next_answer(client);
    CHECK(answer.status == QUORATE_OK || answer.rejection == QUORATE_COMMAND_EXPIRED);
    return answer.status == QUORATE_REJECTED;
}

/* The nodes delay each datagram. A stall can use that delay up, so a command has several tries to expire. */
static void deadlines(void) {
    quorate_shared *shared, *patient, *unlimited, *past;
    quorate_client *client;
    OK(quorate_config_set_shared_memory(config, false));
    OK(quorate_config_set_strict_order(config, true));
    OK(quorate_config_set_max_age(config, 1));
    OK(quorate_shared_connect(config, &shared));
    for (int tries = 0; !expires(shared); tries++) CHECK(tries < 10);
    OK(quorate_shared_with_max_age(shared, PATIENCE, &patient));
    OK(quorate_shared_with_max_age(shared, 0, &unlimited));
    OK(quorate_shared_with_deadline(unlimited, SECOND, &past));
    quorate_shared_free(shared);
    CHECK(expires(past) && !expires(patient) && !expires(unlimited));
    quorate_shared_free(past);
    quorate_shared_free(patient);
    quorate_shared_free(unlimited);

    OK(quorate_client_connect(config, &client));
    for (int tries = 0; !expires_polled(client); tries++) CHECK(tries < 10);
    OK(quorate_client_set_max_age(client, 0));
    CHECK(!expires_polled(client));
    quorate_client_free(client);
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
    else if (strcmp(argv[1], "typed") == 0) typed();
    else if (strcmp(argv[1], "rare-poll") == 0) rare_poll();
    else if (strcmp(argv[1], "resume") == 0) resume();
    else if (strcmp(argv[1], "take-over") == 0) take_over();
    else if (strcmp(argv[1], "named") == 0) named();
    else if (strcmp(argv[1], "reused-number") == 0) reused_number();
    else if (strcmp(argv[1], "strict-order") == 0) strict_order();
    else if (strcmp(argv[1], "start") == 0) fixed_start();
    else if (strcmp(argv[1], "exit") == 0) exit_early();
    else if (strcmp(argv[1], "busy-exit") == 0) exit_while_sending();
    else if (strcmp(argv[1], "fork") == 0) forked();
    else if (strcmp(argv[1], "interrupt") == 0) interrupt();
    else if (strcmp(argv[1], "deadlines") == 0) deadlines();
    else CHECK(!"unknown case");
    quorate_pending_free(asked);
    quorate_config_free(config);
    wait_until_single_threaded();
    return 0;
}
