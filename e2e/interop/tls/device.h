/* The interface between the MQTT client in device.c and one TLS library. */
#ifndef DEVICE_H
#define DEVICE_H

#include <stddef.h>

/* Starts TLS 1.minor on the socket with the client certificate client.der and its RSA key client-key.der.
   The server certificate must be issued by root.der. The client requests records of at most 512 bytes
   if small_records is set. */
void tls_start(int *socket, int minor, int small_records);
/* Both return a number of bytes, or the negative error code of the library. */
int tls_write(const unsigned char *bytes, size_t count);
int tls_read(unsigned char *bytes, size_t count);

struct file {
    unsigned char bytes[4096];
    size_t length;
};
extern struct file root, certificate, key;

/* Exits with a message unless the condition is true. */
void require(int condition, const char *step);

#endif
