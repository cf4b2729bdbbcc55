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

# list_nodes prints the nodes whose containers match the given options of "ps".
list_nodes() {
	services=$(docker compose ps --all --services "$@") || exit
	echo "$services" | grep '^n[0-9][0-9]*$' | sort
}

# recreate starts nodes in new containers, and waits until they are ready.
recreate() {
	# Not with --no-deps: Compose would record another configuration, and the next "up" would
	# recreate all nodes at once.
	docker compose up -d --force-recreate --wait --wait-timeout 600 "$@" ||
		fail "$* did not become ready: see \"docker compose logs $*\", and run this again with the new or the previous image"
	restarted=$((restarted + $#))
}

# While the nodes have different images, "up" would recreate several at once. It fails instead, and
# prints this invalid image name, for as long as the line is in .env.
unfinished='RONDO_IMAGE="UNFINISHED UPGRADE, run compose-upgrade.sh with the new or the previous image"'

# save_image makes later Compose commands use the new image.
save_image() {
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
elif grep -qsxF "$unfinished" .env; then
	fail "an upgrade is unfinished: give the new image to complete it, or the previous one to undo it"
fi

nodes=$(list_nodes)
[ -n "$nodes" ] || fail "this project has no nodes: check COMPOSE_FILE and COMPOSE_PROJECT_NAME in $PWD/.env"

docker compose run --rm --no-deps -T n1 config print < /dev/null > /dev/null ||
	fail "the image does not run with these settings; no node was restarted"

if [ -n "$image" ] && ! grep -qsxF "$unfinished" .env; then
	touch .env
	[ -z "$(tail -c 1 .env)" ] || echo >> .env # ends the last line
	echo "$unfinished" >> .env
fi

# Nodes that are down come first, because the others are not safe to stop without them.
restarted=0
down=$(list_nodes --status created --status exited --status restarting)
# shellcheck disable=SC2086 # one argument per node
[ -z "$down" ] || recreate $down

for node in $nodes; do
	if echo "$down" | grep -qx "$node"; then
		continue
	fi
	docker compose exec -T "$node" rondo safe-to-stop --wait --timeout 10m < /dev/null ||
		fail "$node was not restarted: if a node is broken, stop it with \"docker compose stop NODE\", and run this again"
	recreate "$node"
done
[ -z "$image" ] || save_image
echo "Restarted $restarted nodes."
