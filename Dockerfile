# Builds the image of Liana. deploy/README.md explains how to run it.
#
#   docker build -t liana .
#
# The file uses no syntax that needs BuildKit, because some distributions install Docker without it.

# GO_IMAGE supplies the compiler and the root certificates. It is the only image that the build pulls.
ARG GO_IMAGE=golang:1.27
# PROGRAMS is the stage or image that has /bin/lianad, /bin/liana and /licenses.
ARG PROGRAMS=programs

# The stages that run commands use the builder's platform, so another architecture needs no emulator.
FROM --platform=${BUILDPLATFORM:-linux} ${GO_IMAGE} AS build
# Set GOPROXY if you cannot reach Go's default module proxy.
ARG GOPROXY
ARG TARGETARCH
ARG VERSION=unknown
ENV CGO_ENABLED=0 GOFLAGS="-trimpath -buildvcs=false -gcflags=all=-dwarf=false"
WORKDIR /src
COPY . .
RUN go build -o /tmp/notices .ci/notices/main.go \
 && export GOARCH="$TARGETARCH" \
 && mkdir -p /out/licenses \
 && cp LICENSE /out/licenses \
 && /tmp/notices ./cmd/lianad ./cmd/liana >/out/licenses/THIRD_PARTY_NOTICES \
 && chmod 644 /out/licenses/* \
 && go build -ldflags "-s -w -X main.version=$VERSION" -o /out/bin/ ./cmd/lianad ./cmd/liana \
 && go clean -cache -modcache

FROM scratch AS programs
COPY --from=build /out /

# The user can write only to /data and /tmp, so a path that misses the volume fails instead of losing data.
FROM --platform=${BUILDPLATFORM:-linux} ${GO_IMAGE} AS system
WORKDIR /out
RUN mkdir -p data etc/ssl/certs tmp \
 && chown 65532:65532 data \
 && chmod 1777 tmp \
 && echo 'liana:x:65532:65532::/data:' >etc/passwd \
 && echo 'liana:x:65532:' >etc/group \
 && cp /etc/ssl/certs/ca-certificates.crt etc/ssl/certs

FROM ${PROGRAMS}
COPY --from=system /out /

ARG VERSION=unknown
ARG REVISION=unknown
LABEL org.opencontainers.image.title="Liana" \
      org.opencontainers.image.version="$VERSION" \
      org.opencontainers.image.revision="$REVISION" \
      org.opencontainers.image.licenses="Apache-2.0"

# Any argument to "docker run" replaces CMD, so the defaults come from the environment and the working directory.
# Relative paths, including the default data directory, are on the volume.
ENV PATH=/bin HOME=/data LIANA_LISTEN_HOST=0.0.0.0
WORKDIR /data
VOLUME /data

# Kubernetes can verify runAsNonRoot only for a numeric user. The chart's podSecurityContext has the same ID.
USER 65532:65532
EXPOSE 7400 7401 7402
ENTRYPOINT ["/bin/lianad"]
CMD ["start"]
