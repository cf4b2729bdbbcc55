#!/usr/bin/env bash
# Usage: publish.sh [--dry-run] DIR
#
# Publishes the release that "make dist" has built in DIR. It copies the image and the chart to the
# registry for which they were built, and then creates the release on GitHub. With --dry-run, it
# makes the same checks, and prints the commands that would publish.
#
# It needs jq, and skopeo and gh after their login. It runs nothing that is in DIR. After a failure,
# run it again with the same files.
set -euo pipefail

fail() {
	echo "publish.sh: $*" >&2
	exit 1
}

dry_run=false
if [ "${1:-}" = --dry-run ]; then
	dry_run=true
	shift
fi
[ $# -eq 1 ] || fail "usage: publish.sh [--dry-run] DIR"

# publish runs a command that changes something, unless this is a dry run.
publish() {
	if $dry_run; then
		echo "Would run: $*"
	else
		"$@"
	fi
}

# is_published NAME DIGEST reports whether the registry has DIGEST under NAME. It ends the script if
# the registry has something else there, or does not answer.
is_published() {
	if ! skopeo inspect --raw "docker://$1" > "$work/manifest" 2> "$work/error"; then
		# ghcr.io can deny access to a package that does not exist yet. If it does exist, a login that
		# may not read it cannot replace it either.
		if grep -qE '403 \(?Forbidden|: denied|resource is denied' "$work/error"; then
			echo "Access to $1 is denied: either the package is new, or this login cannot publish it."
			return 1
		fi
		grep -qE 'manifest unknown|name unknown' "$work/error" || fail "cannot tell whether $1 exists: $(cat "$work/error")"
		return 1
	fi
	local found
	found=sha256:$(sha256sum < "$work/manifest" | cut -d ' ' -f 1)
	[ "$found" = "$2" ] || fail "$1 is already published as $found, but this build is $2: release a new version instead"
}

cd "$1"
sha256sum --check --strict --quiet SHA256SUMS

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir "$work/layout"
tar -xf rondo_*_oci.tar -C "$work/layout"
index=$work/layout/index.json
artifacts=$(jq -r '.manifests[] | .annotations["org.opencontainers.image.ref.name"] + " " + .digest' "$index")

# The first artifact is the image. Its annotations say which release this is.
image=$work/layout/blobs/$(jq -r '.manifests[0].digest' "$index" | tr : /)
version=$(jq -er '.annotations["org.opencontainers.image.version"]' "$image")
repository=$(jq -er '.annotations["org.opencontainers.image.source"]' "$image")
prerelease=false
[[ $version != *-* ]] || prerelease=true

# Check all names first, so that a conflict leaves the registry as it is.
missing=()
while read -r name digest; do
	if is_published "$name" "$digest"; then
		echo "$name is already published, with the same contents."
	else
		missing+=("$name")
	fi
done <<< "$artifacts"

for name in "${missing[@]}"; do
	publish skopeo copy --all --preserve-digests --retry-times 3 "oci:$work/layout:$name" "docker://$name"
done

# This comes last, because the files refer to the image. gh refuses to replace an existing release.
publish gh release create "v$version" --repo "$repository" --verify-tag --title "Rondo $version" \
	--prerelease="$prerelease" --notes-file RELEASE_NOTES.md -- *
