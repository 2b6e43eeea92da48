/* device.h with wolfSSL. */
#include "device.h"

#include <wolfssl/options.h>
#include <wolfssl/ssl.h>

static WOLFSSL *session;

void tls_start(int *socket, int minor, int small_records) {
    const int der = WOLFSSL_FILETYPE_ASN1;
    wolfSSL_Init();
    WOLFSSL_CTX *context = wolfSSL_CTX_new(minor == 3 ? wolfSSLv23_client_method() : wolfTLSv1_2_client_method());
    require(wolfSSL_CTX_load_verify_buffer(context, root.bytes, root.length, der) == 1, "root");
    require(wolfSSL_CTX_use_certificate_buffer(context, certificate.bytes, certificate.length, der) == 1, "certificate");
    require(wolfSSL_CTX_use_PrivateKey_buffer(context, key.bytes, key.length, der) == 1, "key");
    require(!small_records || wolfSSL_CTX_UseMaxFragment(context, WOLFSSL_MFL_2_9) == 1, "fragment length");
    session = wolfSSL_new(context);
    wolfSSL_set_fd(session, *socket);
    require(wolfSSL_connect(session) == 1, "handshake");
    require(wolfSSL_version(session) == 0x0301 + minor, "version");
}

static int with_error(int result) {
    return result > 0 ? result : -abs(wolfSSL_get_error(session, result));
}

int tls_write(const unsigned char *bytes, size_t count) {
    return with_error(wolfSSL_write(session, bytes, (int)count));
}

int tls_read(unsigned char *bytes, size_t count) {
    return with_error(wolfSSL_read(session, bytes, (int)count));
}
