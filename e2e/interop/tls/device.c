/* Subscribes to # on 127.0.0.1 and prints the total size of the first MESSAGES packets after SUBACK. */
#include "device.h"

#include <arpa/inet.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

struct file root, certificate, key;

void require(int condition, const char *step) {
    if (!condition) {
        fprintf(stderr, "failed: %s\n", step);
        exit(1);
    }
}

static void load(struct file *file, const char *name) {
    FILE *stream = fopen(name, "rb");
    require(stream != NULL, name);
    file->length = fread(file->bytes, 1, sizeof file->bytes, stream);
    fclose(stream);
}

static void check_transfer(int result) {
    if (result <= 0) {
        fprintf(stderr, "TLS error %d\n", result);
        exit(1);
    }
}

static unsigned char read_byte(void) {
    unsigned char byte = 0;
    check_transfer(tls_read(&byte, 1));
    return byte;
}

/* Returns the remaining length of the packet. */
static size_t read_packet(int type) {
    size_t length = 0;
    unsigned char byte = 0x80;
    require(read_byte() >> 4 == type, "packet type");
    for (int shift = 0; shift < 28 && byte & 0x80; shift += 7) {
        byte = read_byte();
        length |= (size_t)(byte & 0x7F) << shift;
    }
    for (size_t i = 0; i < length; i++) {
        read_byte();
    }
    return length;
}

int main(int argc, char **argv) {
    enum { CONNACK = 2, PUBLISH = 3, SUBACK = 9 };
    static const unsigned char login[] = {0x10, 12, 0, 4, 'M', 'Q', 'T', 'T', 4, 2, 0, 60, 0, 0};
    static const unsigned char subscribe[] = {0x82, 6, 0, 1, 0, 1, '#', 0};
    require(argc == 5, "usage: device PORT TLS_MINOR small|large MESSAGES");
    load(&root, "root.der");
    load(&certificate, "client.der");
    load(&key, "client-key.der");

    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(atoi(argv[1]))};
    address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    int connection = socket(AF_INET, SOCK_STREAM, 0);
    require(connect(connection, (struct sockaddr *)&address, sizeof address) == 0, "connect");
    tls_start(&connection, atoi(argv[2]), strcmp(argv[3], "small") == 0);

    check_transfer(tls_write(login, sizeof login));
    read_packet(CONNACK);
    check_transfer(tls_write(subscribe, sizeof subscribe));
    read_packet(SUBACK);
    size_t total = 0;
    for (int left = atoi(argv[4]); left > 0; left--) {
        total += read_packet(PUBLISH);
    }
    printf("%zu\n", total);
    return 0;
}
