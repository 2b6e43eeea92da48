/* device.h with BearSSL, which derives the maximum fragment length from the size of its buffer. */
#include "device.h"

#include <bearssl.h>
#include <string.h>
#include <unistd.h>

static br_ssl_client_context client;
static br_sslio_context io;

static int socket_read(void *socket, unsigned char *bytes, size_t count) {
    ssize_t result = read(*(int *)socket, bytes, count);
    return result > 0 ? (int)result : -1;
}

static int socket_write(void *socket, const unsigned char *bytes, size_t count) {
    return (int)write(*(int *)socket, bytes, count);
}

static void append(void *target, const void *bytes, size_t count) {
    struct file *name = target;
    memcpy(name->bytes + name->length, bytes, count);
    name->length += count;
}

static br_x509_trust_anchor trust_anchor(void) {
    static br_x509_decoder_context decoder;
    static struct file name;
    br_x509_decoder_init(&decoder, append, &name);
    br_x509_decoder_push(&decoder, root.bytes, root.length);
    br_x509_pkey *public_key = br_x509_decoder_get_pkey(&decoder);
    require(public_key != NULL, "root");
    return (br_x509_trust_anchor){{name.bytes, name.length}, BR_X509_TA_CA, *public_key};
}

void tls_start(int *socket, int minor, int small_records) {
    static unsigned char buffer[BR_SSL_BUFSIZE_MONO];
    static br_x509_minimal_context verifier;
    static br_x509_trust_anchor anchor;
    static br_x509_certificate own;
    static br_skey_decoder_context decoder;
    anchor = trust_anchor();
    own = (br_x509_certificate){certificate.bytes, certificate.length};
    br_skey_decoder_init(&decoder);
    br_skey_decoder_push(&decoder, key.bytes, key.length);
    require(br_skey_decoder_get_rsa(&decoder) != NULL, "key");
    br_ssl_client_init_full(&client, &verifier, &anchor, 1);
    br_ssl_client_set_single_rsa(&client, &own, 1, br_skey_decoder_get_rsa(&decoder), br_rsa_pkcs1_sign_get_default());
    br_ssl_engine_set_versions(&client.eng, BR_TLS10 + minor, BR_TLS10 + minor);
    br_ssl_engine_set_buffer(&client.eng, buffer, small_records ? 1024 : sizeof buffer, 0);
    require(br_ssl_client_reset(&client, "server", 0), "reset");
    br_sslio_init(&io, &client.eng, socket_read, socket, socket_write, socket);
}

int tls_write(const unsigned char *bytes, size_t count) {
    int failed = br_sslio_write_all(&io, bytes, count) || br_sslio_flush(&io);
    return failed ? -br_ssl_engine_last_error(&client.eng) : (int)count;
}

int tls_read(unsigned char *bytes, size_t count) {
    int result = br_sslio_read(&io, bytes, count);
    return result > 0 ? result : -br_ssl_engine_last_error(&client.eng);
}
