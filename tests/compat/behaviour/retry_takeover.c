// Takes over a session, and repeats the call with the loop of the manual.
#include <quorate.h>
#include <stdio.h>

int main(int count, char **arguments) {
    quorate_config *config;
    quorate_shared *client;
    quorate_takeover *takeover;
    quorate_status status;
    if (count != 3 || quorate_config_load(arguments[1], &config) != QUORATE_OK ||
        quorate_config_set_timeout(config, 1000000000) != QUORATE_OK)
        return 2;
    int attempts = 60;
    do {
        status = quorate_shared_take_over(config, arguments[2], &client, &takeover);
        printf("%d\n", status);
        fflush(stdout);
    } while ((status == QUORATE_UNAVAILABLE || status == QUORATE_UNKNOWN) && --attempts > 0);
    return status != QUORATE_OK;
}
