#!/bin/sh
# Installs Rondo from a file of a release, which lies beside its SHA256SUMS:
#
#   sh install.sh rondo_0.1.0_linux_amd64.tar.gz
#
# It needs no network. The program goes to /usr/local/bin, or to $PREFIX/bin. As root, and with
# systemd, it also installs the service, which it neither starts nor restarts. DESTDIR is put before
# every path, for those who build packages.
set -eu

fail() {
	echo "install.sh: $*" >&2
	exit 1
}

[ $# -eq 1 ] || fail "name one file of a release, as in: sh install.sh rondo_0.1.0_linux_amd64.tar.gz"
archive=$1
prefix=${PREFIX:-/usr/local}
dest=${DESTDIR:-}
[ -f "$archive" ] || fail "there is no file $archive"
case $archive in
*_linux_*.tar.gz) for=Linux ;;
*_darwin_*.tar.gz) for=Darwin ;;
*) fail "$archive is no archive for Linux or macOS" ;;
esac
case $archive in
*_amd64.*) machines="x86_64 amd64" ;;
*) machines="aarch64 arm64" ;;
esac
if [ -z "$dest" ]; then
	case " $machines " in
	*" $(uname -m) "*) [ "$(uname -s)" = "$for" ] ;;
	*) false ;;
	esac || fail "$archive is for another machine: this is $(uname -s) on $(uname -m)"
fi

sums=$(dirname "$archive")/SHA256SUMS
[ -f "$sums" ] || fail "there is no $sums: get it from the same release"
want=$(awk -v name="$(basename "$archive")" '$2 == name { print $1 }' "$sums")
[ -n "$want" ] || fail "$sums does not list $(basename "$archive")"
if command -v sha256sum > /dev/null; then
	got=$(sha256sum < "$archive")
else
	got=$(shasum -a 256 < "$archive")
fi
[ "${got%% *}" = "$want" ] || fail "$archive is damaged or was changed: its checksum is not the one in $sums"

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
trap 'exit 1' HUP INT TERM
tar -xzf "$archive" -C "$work"
from=$work/$(basename "$archive" .tar.gz)

# place MODE FILE TARGET: a program that runs keeps its old file until it ends.
place() {
	target=$dest$3
	mkdir -p "$(dirname "$target")" || fail "cannot write to $target: run this as root, or set PREFIX"
	cp "$from/$2" "$target.new" || fail "cannot write to $target: run this as root, or set PREFIX"
	chmod "$1" "$target.new"
	mv -f "$target.new" "$target"
}

place 755 rondo "$prefix/bin/rondo"
place 644 completions/rondo.bash "$prefix/share/bash-completion/completions/rondo"
place 644 completions/_rondo "$prefix/share/zsh/site-functions/_rondo"
place 644 completions/rondo.fish "$prefix/share/fish/vendor_completions.d/rondo.fish"
place 644 LICENSE "$prefix/share/doc/rondo/LICENSE"
place 644 NOTICES "$prefix/share/doc/rondo/NOTICES"
echo "Installed $dest$prefix/bin/rondo"

[ "$for" = Linux ] || exit 0
if [ -z "$dest" ]; then
	[ "$(id -u)" = 0 ] && [ -d /run/systemd/system ] || exit 0
	getent passwd rondo > /dev/null ||
		useradd --system --user-group --no-create-home --home-dir /nonexistent --shell /usr/sbin/nologin rondo
fi
for unit in rondo.service rondo-backup.service rondo-backup.timer; do
	sed "s|/usr/local/bin/|$prefix/bin/|" "$from/$unit" > "$work/unit"
	mv "$work/unit" "$from/$unit"
	place 644 "$unit" "/usr/local/lib/systemd/system/$unit"
done
[ -e "$dest/etc/rondo/rondo.env" ] || place 644 rondo.env /etc/rondo/rondo.env
[ -e "$dest/etc/rondo/backup.env" ] || place 600 backup.env /etc/rondo/backup.env
if [ -z "$dest" ]; then
	systemctl daemon-reload
	if systemctl --quiet is-active rondo; then
		echo "The node still runs the version from before. When \"rondo safe-to-stop\" agrees: systemctl restart rondo"
		exit 0
	fi
fi
echo "Set up the node in $dest/etc/rondo/rondo.env; then: systemctl enable --now rondo"
