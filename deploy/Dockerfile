# The image of one Rondo node: the static binary and nothing else.
#   docker build -f deploy/Dockerfile -t rondo .
# "make image" makes the same without pulling anything: deploy/dist reads the last stage of this file.
FROM golang:1.26 AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
# The final stage has no shell, so the directories are made here and copied with their owner. A new volume on /secret or
# /data gets the same owner.
RUN CGO_ENABLED=0 go build -trimpath -ldflags="-s -w" -o /out/rondo ./cmd/rondo && mkdir -p /out/data /out/secret /out/tmp

FROM scratch
COPY --from=build /out/rondo /rondo
COPY --from=build --chown=65532:65532 /out/data /data
COPY --from=build --chown=65532:65532 /out/secret /secret
COPY --from=build --chown=65532:65532 /out/tmp /tmp
USER 65532:65532
# Clients and other nodes must reach the node from outside the container. So it does not start without a cluster secret
# (RONDO_SECRET_FILE), or RONDO_INSECURE=true.
ENV RONDO_DATA=/data \
    RONDO_HTTP=0.0.0.0:7070 \
    RONDO_PEER=0.0.0.0:7071 \
    RONDO_GOSSIP=0.0.0.0:7072
# 7070 clients, 7071 replicas, 7072 membership
EXPOSE 7070/tcp 7071/tcp 7072/tcp 7072/udp
VOLUME /data
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=5s --timeout=3s --start-period=30s --retries=3 CMD ["/rondo", "health"]
ENTRYPOINT ["/rondo"]
CMD ["serve"]
