# A minimal image with lianad and liana. Build it from the repository root:
#
#   docker build -f docs/deploy/Dockerfile --build-arg VERSION=$(git describe --tags --always) -t liana .
FROM golang:1.26 AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
ARG VERSION=unknown
ENV CGO_ENABLED=0
RUN go build -trimpath -buildvcs=false -ldflags "-s -w -X main.version=$VERSION" -o /out/ ./cmd/lianad ./cmd/liana \
 && mkdir -p /out/data

FROM scratch
# The root certificates are needed for TLS connections to S3 and Redis.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /out/lianad /out/liana /bin/
COPY --from=build --chown=65532:65532 /out/data /data
USER 65532:65532
VOLUME /data
EXPOSE 7400 7401 7402 7403
ENTRYPOINT ["/bin/lianad"]
CMD ["start", "--data-dir", "/data"]
