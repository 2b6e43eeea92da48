/* device.h with Mbed TLS 2 or 3. */
#include "device.h"

#include <mbedtls/net_sockets.h>
#include <mbedtls/ssl.h>
#include <mbedtls/version.h>
#include <sys/random.h>

static mbedtls_ssl_context session;

static int random_bytes(void *unused, unsigned char *bytes, size_t count) {
    (void)unused;
    return getrandom(bytes, count, 0) != (ssize_t)count;
}

void tls_start(int *socket, int minor, int small_records) {
    static mbedtls_ssl_config config;
    static mbedtls_x509_crt trusted, own;
    static mbedtls_pk_context own_key;
    static mbedtls_net_context network;
    require(mbedtls_x509_crt_parse_der(&trusted, root.bytes, root.length) == 0, "root");
    require(mbedtls_x509_crt_parse_der(&own, certificate.bytes, certificate.length) == 0, "certificate");
#if MBEDTLS_VERSION_MAJOR < 3
    require(mbedtls_pk_parse_key(&own_key, key.bytes, key.length, NULL, 0) == 0, "key");
#else
    require(mbedtls_pk_parse_key(&own_key, key.bytes, key.length, NULL, 0, random_bytes, NULL) == 0, "key");
#endif
    mbedtls_ssl_config_defaults(&config, MBEDTLS_SSL_IS_CLIENT, MBEDTLS_SSL_TRANSPORT_STREAM, MBEDTLS_SSL_PRESET_DEFAULT);
    mbedtls_ssl_conf_max_version(&config, 3, minor + 1);
    mbedtls_ssl_conf_rng(&config, random_bytes, NULL);
    mbedtls_ssl_conf_ca_chain(&config, &trusted, NULL);
    mbedtls_ssl_conf_own_cert(&config, &own, &own_key);
    if (small_records) {
        mbedtls_ssl_conf_max_frag_len(&config, MBEDTLS_SSL_MAX_FRAG_LEN_512);
    }
    require(mbedtls_ssl_setup(&session, &config) == 0, "setup");
    require(mbedtls_ssl_set_hostname(&session, "server") == 0, "server name");
    network.fd = *socket;
    mbedtls_ssl_set_bio(&session, &network, mbedtls_net_send, mbedtls_net_recv, NULL);
}

int tls_write(const unsigned char *bytes, size_t count) {
    return mbedtls_ssl_write(&session, bytes, count);
}

int tls_read(unsigned char *bytes, size_t count) {
    return mbedtls_ssl_read(&session, bytes, count);
}
