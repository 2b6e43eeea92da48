# The operator. The context is made by build.sh: base.tar (the Debian libraries it loads) and the binary.
FROM scratch
ARG VERSION
ARG REVISION
LABEL org.opencontainers.image.title="tidemill-operator" \
      org.opencontainers.image.description="Reconciles MqttCluster resources into Tidemill brokers" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.version="$VERSION" \
      org.opencontainers.image.revision="$REVISION"
ADD base.tar /
COPY tidemill-operator /usr/bin/tidemill-operator
USER 65532:65532
# It writes nothing.
WORKDIR /
EXPOSE 8080
ENTRYPOINT ["/usr/bin/tidemill-operator"]
