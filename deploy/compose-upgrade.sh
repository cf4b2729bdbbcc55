#!/bin/sh
# Usage: sh compose-upgrade.sh IMAGE | --settings
#
# Restarts the nodes of compose.yaml one at a time, each when the cluster can do without it, and then
# updates the other services. The nodes come back with the current settings, and with IMAGE, which
# is saved in .env. The script stops at the first failure, and can be run again.
set -eu
cd "$(dirname "$0")"

fail() {
	echo "compose-upgrade.sh: $*" >&2
	exit 1
}

# The previous image may refuse the volume of a node that has started with the new one.
way_back='to go back, see "Go back after the first node" in docs/operations/docker-compose.md'

# list_nodes prints the nodes whose containers match the given options of "ps".
list_nodes() {
	services=$(docker compose ps --all --services "$@") || exit
	echo "$services" | grep '^n[0-9][0-9]*$' | sort
}

# image_of prints the ID of the image in a node's container.
image_of() {
	docker inspect -f '{{.Image}}' "$(docker compose ps --all -q "$1")"
}

# version_of prints the version of a running node.
version_of() {
	version=$(docker compose exec -T "$1" rondo version < /dev/null) || exit
	echo "$version" | sed -n 1p
}

# recreate starts nodes in new containers, and waits until they are ready.
recreate() {
	docker compose up -d --force-recreate --wait --wait-timeout 600 "$@" ||
		fail "$* did not become ready: see \"docker compose logs $*\", correct the cause, and run this again; $way_back"
	restarted=$((restarted + $#))
}

# While the nodes have different images, "up" would recreate several at once. It fails instead, and
# prints this invalid image name, for as long as the line is in .env.
unfinished='RONDO_IMAGE="UNFINISHED UPGRADE, run compose-upgrade.sh with the new image"'

is_unfinished() {
	grep -q '^RONDO_IMAGE="UNFINISHED UPGRADE' .env
}

# select_image makes this script's Compose commands use an image.
select_image() {
	[ -z "${RONDO_IMAGE+set}" ] || fail "RONDO_IMAGE in your environment would undo the upgrade: unset it"
	image=$1
	image_id=$(docker image inspect -f '{{.Id}}' -- "$image") || fail "load or pull the image \"$image\" first"
	case $image in
	rondo | rondo:latest) # the next build or release takes this name
		image=rondo:$(docker images -q rondo:latest)
		docker tag "$image_id" "$image"
		;;
	esac
	export RONDO_IMAGE="$image"
}

# check_image fails unless recreating the nodes gives them all the image, and that is a change.
check_image() {
	outdated=0
	for node in $nodes; do
		docker compose config --images "$node" | grep -qxF "$image" ||
			fail "$node would not get $image: remove \"image\" from your override file"
		[ "$(image_of "$node")" = "$image_id" ] || outdated=$((outdated + 1))
	done
	[ "$outdated" -gt 0 ] || is_unfinished ||
		fail "all nodes already run $image: build or load the new image first, or use --settings to restart them"
}

# save_image makes later Compose commands use the new image.
save_image() {
	cp -p .env .env.new # for its permissions
	awk '!/^RONDO_IMAGE=/' .env > .env.new
	echo "RONDO_IMAGE=$image" >> .env.new
	mv .env.new .env
}

# update_companions applies changes to the services beside the nodes. Compose does not notice new
# alert rules or dashboards. The load balancer has clients, so it restarts only if it has changed.
update_companions() {
	running=$(docker compose ps --services)
	for service in $running; do
		case $service in
		lb) docker compose up -d --wait lb ;;
		prometheus | grafana) docker compose up -d --wait --force-recreate "$service" ;;
		esac
	done
}

[ $# -eq 1 ] || fail "give the new image, such as rondo:latest, or --settings to keep the present one"
for file in .env .secrets; do
	[ -e "$file" ] || fail "$PWD has no $file: copy .env, .secrets and any compose.override.yaml from the cluster's previous directory with \"cp -Rp\""
done

image=
if [ "$1" != --settings ]; then
	select_image "$1"
elif is_unfinished; then
	fail "an upgrade is unfinished: give the new image to complete it; $way_back"
fi

nodes=$(list_nodes)
[ -n "$nodes" ] || fail "this project has no nodes: check COMPOSE_PROJECT_NAME in $PWD/.env"
first=$(echo "$nodes" | sed -n 1p)
[ -z "$image" ] || check_image

docker compose run --rm --no-deps -T "$first" config print < /dev/null > /dev/null ||
	fail "the image does not run with these settings; no node was restarted"

if [ -n "$image" ] && ! is_unfinished; then
	echo "The previous image is $(docker inspect -f '{{.Config.Image}}' "$(docker compose ps --all -q "$first")")."
	[ -z "$(tail -c 1 .env)" ] || echo >> .env # ends the last line
	echo "$unfinished" >> .env
fi

# Nodes that are down come first, because the others are not safe to stop without them.
restarted=0
down=$(list_nodes --status created --status exited --status restarting)
# shellcheck disable=SC2086 # one argument per node
[ -z "$down" ] || recreate $down

for node in $nodes; do
	old=down
	if ! echo "$down" | grep -qx "$node"; then
		old=$(version_of "$node")
		docker compose exec -T "$node" rondo safe-to-stop --wait --timeout 10m < /dev/null ||
			fail "$node was not restarted: wait until \"docker compose exec $node rondo safe-to-stop\" succeeds, or stop a broken node with \"docker compose stop NODE\", and run this again"
		recreate "$node"
	fi
	new=$(version_of "$node")
	echo "$node: $old -> $new"
done
update_companions
[ -z "$image" ] || save_image
echo "Restarted $restarted nodes."

# The status includes the cluster's warnings, such as a misspelled setting. Its exit code 1 means
# "degraded", which is normal just after a restart.
docker compose exec -T "$first" rondo status < /dev/null || [ $? -eq 1 ]
