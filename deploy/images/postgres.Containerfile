# PostgreSQL for pods of the local cluster. Like the official image, it has a shell and the programs in PATH.
FROM scratch
ARG VERSION
ARG REVISION
LABEL org.opencontainers.image.title="tidemill-postgres" \
      org.opencontainers.image.version="$VERSION" \
      org.opencontainers.image.revision="$REVISION"
COPY root/ /
ENV PATH=/usr/local/bin:/bin
STOPSIGNAL SIGINT
USER 999:999
