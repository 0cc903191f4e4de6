# The relay's image, for Railway and other platforms. Build it from the root of the
# repository: docker build -f railway/Dockerfile .
#
# Images are pinned by version. If you can look up their digests, pin those too:
# FROM golang:VERSION-alpine@sha256:…

FROM golang:1.27.5-alpine AS build
WORKDIR /src
# Download modules first, so that their layer stays cached when the code changes.
COPY go.mod go.sum ./
RUN go mod download
COPY . .
# Build a static binary, which needs no libraries at run time.
RUN CGO_ENABLED=0 go build -trimpath -buildvcs=false -ldflags="-s -w" -o /out/agentmbx ./cmd/agentmbx

# Alpine provides a shell for railway ssh. su-exec drops root privileges, and the
# CA certificates are for outgoing TLS, such as to an account issuer or a bucket.
FROM alpine:3.25
RUN apk add --no-cache ca-certificates su-exec \
 && addgroup -g 10001 agentmbx \
 && adduser -D -H -u 10001 -G agentmbx -h /nonexistent -s /sbin/nologin agentmbx
COPY --from=build /out/agentmbx /usr/local/bin/agentmbx
COPY --chmod=0755 railway/entrypoint.sh /usr/local/bin/agentmbx-entrypoint

# The TUI draws with Unicode only in a UTF-8 locale, and a container's shell has none.
ENV LANG=C.UTF-8

# The default port. On Railway, PORT overrides it.
EXPOSE 7374
STOPSIGNAL SIGTERM
# Railway requests /readyz itself, and only during a deploy. Other engines use this
# check. It chooses the port in the same order as the relay.
HEALTHCHECK --interval=30s --timeout=5s --start-period=2m CMD wget -q -O /dev/null "http://127.0.0.1:${MBX_RELAY_PORT:-${PORT:-7374}}/readyz" || exit 1

# There is no USER, because Railway mounts volumes owned by root and only root can
# change their owner. The entrypoint does that and then switches to uid 10001. If it
# starts as another user (RAILWAY_RUN_UID, docker run --user), it does neither.
ENTRYPOINT ["/usr/local/bin/agentmbx-entrypoint"]
CMD ["agentmbx", "relay", "serve"]
