#!/bin/sh
# Installs Rondo, after checking the archive against the release's SHA256SUMS.
#
#   sh install.sh            downloads the archive for this machine with curl, from $RELEASE_URL if set
#   sh install.sh ARCHIVE    works offline; SHA256SUMS must be in the same directory
#
# The script installs the binary and its manual pages under $PREFIX (default: /usr/local). When run
# as root on a systemd host, it also installs the service, but does not start or restart it.
# Packagers can set DESTDIR, which is prepended to every path.
set -eu
umask 022 # sudo keeps a stricter one, which would hide the new directories from the service

version=VERSION # "make dist" sets it
release_url=${RELEASE_URL:-https://github.com/rondodb/rondo/releases/download/v$version}

fail() {
	echo "install.sh: $*" >&2
	exit 1
}

# download saves the archive for this machine and the checksums in $work, and sets $archive.
download() {
	case $(uname -s) in
	Linux) platform=linux ;;
	Darwin) platform=darwin ;;
	*) fail "there is no archive for $(uname -s)" ;;
	esac
	case $(uname -m) in
	x86_64 | amd64) platform=${platform}_amd64 ;;
	aarch64 | arm64) platform=${platform}_arm64 ;;
	*) fail "there is no archive for $(uname -m)" ;;
	esac
	name=rondo_${version}_$platform.tar.gz
	for file in SHA256SUMS "$name"; do
		curl -fsSL --retry 3 -o "$work/$file" "$release_url/$file" || fail "cannot download $release_url/$file"
	done
	archive=$work/$name
}

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
trap 'exit 1' HUP INT TERM

case $# in
0) download ;;
1) archive=$1 ;;
*) fail "expected at most one release archive, for example: sh install.sh rondo_${version}_linux_amd64.tar.gz" ;;
esac
prefix=${PREFIX:-/usr/local}
dest=${DESTDIR:-}
[ -f "$archive" ] || fail "file not found: $archive"

# Check that the archive is for this platform.
case $archive in
*_linux_*.tar.gz) os=Linux ;;
*_darwin_*.tar.gz) os=Darwin ;;
*) fail "$archive is not a Linux or macOS release archive" ;;
esac
case $archive in
*_amd64.*) machines="x86_64 amd64" ;;
*) machines="aarch64 arm64" ;;
esac
if [ -z "$dest" ]; then
	case " $machines " in
	*" $(uname -m) "*) [ "$(uname -s)" = "$os" ] ;;
	*) false ;;
	esac || fail "$archive is for another platform: this machine runs $(uname -s) on $(uname -m)"
fi

# Verify the checksum.
sums=$(dirname "$archive")/SHA256SUMS
[ -f "$sums" ] || fail "$sums not found: download it from the same release"
want=$(awk -v name="$(basename "$archive")" '$2 == name { print $1 }' "$sums")
[ -n "$want" ] || fail "$sums does not list $(basename "$archive")"
if command -v sha256sum > /dev/null; then
	got=$(sha256sum < "$archive")
else
	got=$(shasum -a 256 < "$archive")
fi
[ "${got%% *}" = "$want" ] || fail "$archive is damaged or was modified: its checksum does not match $sums"

tar -xzf "$archive" -C "$work"
unpacked=$work/$(basename "$archive" .tar.gz)

# install_file MODE FILE TARGET replaces TARGET atomically, so a running node is not affected.
install_file() {
	target=$dest$3
	mkdir -p "$(dirname "$target")" || fail "cannot write to $target: run this as root, or set PREFIX"
	cp "$unpacked/$2" "$target.new" || fail "cannot write to $target: run this as root, or set PREFIX"
	chmod "$1" "$target.new"
	mv -f "$target.new" "$target"
}

install_file 755 rondo "$prefix/bin/rondo"
install_file 644 completions/rondo.bash "$prefix/share/bash-completion/completions/rondo"
install_file 644 completions/_rondo "$prefix/share/zsh/site-functions/_rondo"
install_file 644 completions/rondo.fish "$prefix/share/fish/vendor_completions.d/rondo.fish"
install_file 644 LICENSE "$prefix/share/doc/rondo/LICENSE"
install_file 644 NOTICES "$prefix/share/doc/rondo/NOTICES"
for page in "$unpacked"/man/man1/*; do
	install_file 644 "man/man1/${page##*/}" "$prefix/share/man/man1/${page##*/}"
done
echo "Installed $dest$prefix/bin/rondo"

# Install the systemd unit, and keep an existing configuration file.
[ "$os" = Linux ] || exit 0
if [ -z "$dest" ]; then
	[ "$(id -u)" = 0 ] && [ -d /run/systemd/system ] || exit 0
	getent passwd rondo > /dev/null ||
		useradd --system --user-group --no-create-home --home-dir /nonexistent --shell /usr/sbin/nologin rondo
fi
sed "s|/usr/local/bin/|$prefix/bin/|" "$unpacked/rondo.service" > "$work/unit"
mv "$work/unit" "$unpacked/rondo.service"
install_file 644 rondo.service /usr/local/lib/systemd/system/rondo.service
[ -e "$dest/etc/rondo/rondo.env" ] || install_file 600 rondo.env /etc/rondo/rondo.env
if [ -z "$dest" ]; then
	systemctl daemon-reload
	if systemctl --quiet is-active rondo; then
		echo "The old version is still running. When \"rondo safe-to-stop\" succeeds, run: systemctl restart rondo"
		exit 0
	fi
fi
echo "Configure the node in $dest/etc/rondo/rondo.env, then run: systemctl enable --now rondo"
