#!/bin/sh
# Usage: sh compose-upgrade.sh [IMAGE]
#
# Restarts the nodes of compose.yaml one at a time, each when the cluster can do without it. They
# come back with the current settings and, if given, with IMAGE, which is saved in .env. The script
# stops at the first failure, and can be run again. It needs Compose 2.
set -eu
cd "$(dirname "$0")"

fail() {
	echo "compose-upgrade.sh: $*" >&2
	exit 1
}

# save_image makes later Compose commands use the new image.
save_image() {
	touch .env
	cp -p .env .env.new # for its permissions
	awk '!/^RONDO_IMAGE=/' .env > .env.new
	echo "RONDO_IMAGE=$image" >> .env.new
	mv .env.new .env
}

[ $# -le 1 ] || fail "usage: sh compose-upgrade.sh [IMAGE]"
image=${1-}
if [ $# -eq 1 ]; then
	[ -z "${RONDO_IMAGE+set}" ] || fail "RONDO_IMAGE in your environment would undo the upgrade: unset it"
	docker image inspect -- "$image" > /dev/null || fail "load or pull the image \"$image\" first"
	export RONDO_IMAGE="$image"
fi

services=$(docker compose ps --all --services)
nodes=$(echo "$services" | grep '^n[0-9][0-9]*$' | sort)
[ -n "$nodes" ] || fail "this project has no nodes: check COMPOSE_FILE and COMPOSE_PROJECT_NAME in $PWD/.env"

docker compose run --rm --no-deps -T n1 config print < /dev/null > /dev/null ||
	fail "the image does not run with these settings; no node was restarted"

restarted=0
for node in $nodes; do
	docker compose exec -T "$node" rondo safe-to-stop --wait --timeout 10m < /dev/null ||
		fail "$node was not restarted: run this again when all nodes are up"
	# Not with --no-deps: Compose would record another configuration, and the next "up" would
	# recreate all nodes at once.
	docker compose up -d --force-recreate --wait --wait-timeout 600 "$node" ||
		fail "$node is not ready: see \"docker compose logs $node\"; \"docker compose up -d $node\" starts it with the image in .env"
	restarted=$((restarted + 1))
done
[ -z "$image" ] || save_image
echo "Restarted $restarted nodes."
