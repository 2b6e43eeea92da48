# The broker. The context is made by build.sh: base.tar (the Debian libraries it loads) and the binaries.
FROM scratch
ARG VERSION
ARG REVISION
LABEL org.opencontainers.image.title="tidemill-broker" \
      org.opencontainers.image.description="Distributed MQTT broker for Kubernetes" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.version="$VERSION" \
      org.opencontainers.image.revision="$REVISION"
ADD base.tar /
# tidemill-broker and the CLI tidemill. The image of an upgrade test has no CLI.
COPY tidemill* /usr/bin/
# The only place the broker writes to, and its user's; everything else may be read-only.
WORKDIR /var/lib/tidemill
USER 65532:65532
EXPOSE 1883 8080 7883
ENTRYPOINT ["/usr/bin/tidemill-broker"]
