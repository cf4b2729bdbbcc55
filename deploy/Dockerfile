# The Rondo container image, which contains only the static binary.
#   docker build -f deploy/Dockerfile -t rondo .
# "make image" builds an equivalent image offline: deploy/dist parses the last stage of this file.
FROM golang:1.27 AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
# The final stage has no shell, so create the directories here and copy them with the right owner.
# New volumes mounted on /backups, /data or /secret inherit that owner.
RUN CGO_ENABLED=0 go build -trimpath -ldflags="-s -w" -o /out/rondo ./cmd/rondo && mkdir -p /out/backups /out/data /out/secret /out/tmp

FROM scratch
COPY --from=build /out/rondo /rondo
COPY --from=build --chown=65532:65532 /out/backups /backups
COPY --from=build --chown=65532:65532 /out/data /data
COPY --from=build --chown=65532:65532 /out/secret /secret
COPY --from=build --chown=65532:65532 /out/tmp /tmp
USER 65532:65532
# For "docker exec CONTAINER rondo status".
ENV PATH=/
# Listen on all interfaces, so that the node is reachable from outside the container. It therefore
# refuses to start unless RONDO_SECRET_FILE or RONDO_INSECURE=true is set. RONDO_DEV_EXPOSE makes
# the HTTP ports of "rondo dev" reachable in the same way.
ENV RONDO_DATA=/data \
    RONDO_HTTP=0.0.0.0:7070 \
    RONDO_PEER=0.0.0.0:7071 \
    RONDO_GOSSIP=0.0.0.0:7072 \
    RONDO_DEV_EXPOSE=true
# 7070: client API, 7071: replication, 7072: gossip
EXPOSE 7070/tcp 7071/tcp 7072/tcp 7072/udp
VOLUME /data
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=5s --timeout=3s --start-period=30s --retries=3 CMD ["/rondo", "health"]
ENTRYPOINT ["/rondo"]
CMD ["serve"]
