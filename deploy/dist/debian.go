package main

import (
	"bytes"
	"crypto/md5" // required by the md5sums control file
	"fmt"
	"strconv"
	"strings"
)

// debianPaths maps the files of a release archive to their paths in a Debian package. Files that
// are not listed are left out of the package, except for the manual pages.
var debianPaths = map[string]string{
	"rondo":                  "usr/bin/rondo",
	"rondo.service":          "usr/lib/systemd/system/rondo.service",
	"rondo.env":              "etc/rondo/rondo.env",
	"LICENSE":                "usr/share/doc/rondo/copyright",
	"NOTICES":                "usr/share/doc/rondo/NOTICES",
	"completions/rondo.bash": "usr/share/bash-completion/completions/rondo",
	"completions/_rondo":     "usr/share/zsh/vendor-completions/_rondo",
	"completions/rondo.fish": "usr/share/fish/vendor_completions.d/rondo.fish",
}

// writeDebianPackage writes a Debian package with the files of a release archive.
func (b *builder) writeDebianPackage(goarch string, files []archiveEntry) error {
	installed := debianInstalledFiles(files)
	control, err := b.debianControlFiles(goarch, installed)
	if err != nil {
		return err
	}

	controlArchive, err := tarGzArchive(b.modTime, control)
	if err != nil {
		return err
	}
	dataArchive, err := tarGzArchive(b.modTime, installed)
	if err != nil {
		return err
	}
	deb := arArchive(b.modTime, []archiveEntry{
		{name: "debian-binary", data: []byte("2.0\n")},
		{name: "control.tar.gz", data: controlArchive},
		{name: "data.tar.gz", data: dataArchive},
	})
	return b.writeArtifact(fmt.Sprintf("rondo_%s_%s.deb", b.version, goarch), 0o644, deb)
}

// debianInstalledFiles moves the files to their installed paths, and updates the path of the binary
// in the systemd service.
func debianInstalledFiles(files []archiveEntry) []archiveEntry {
	var installed []archiveEntry
	for _, f := range files {
		path, packaged := debianPaths[f.name]
		if strings.HasPrefix(f.name, "man/") {
			path = "usr/share/" + f.name
			packaged = true
		}
		if !packaged {
			continue
		}
		if strings.HasSuffix(f.name, ".service") {
			f.data = bytes.ReplaceAll(f.data, []byte("/usr/local/bin/"), []byte("/usr/bin/"))
		}
		installed = append(installed, archiveEntry{path, f.mode, f.data})
	}
	return installed
}

// debianControlFiles returns the package's metadata and maintainer scripts.
func (b *builder) debianControlFiles(goarch string, installed []archiveEntry) ([]archiveEntry, error) {
	var md5sums bytes.Buffer
	installedBytes := 0
	for _, f := range installed {
		fmt.Fprintf(&md5sums, "%x  %s\n", md5.Sum(f.data), f.name)
		installedBytes += len(f.data)
	}

	template, err := b.readDeployFile("debian/control")
	if err != nil {
		return nil, err
	}
	template = b.destination.replaceUpstream(template)
	installedKiB := strconv.Itoa((installedBytes + 1023) / 1024)
	version := strings.Replace(b.version, "-", "~", 1) // for dpkg, 1.0.0~rc.1 precedes 1.0.0
	placeholders := strings.NewReplacer("VERSION", version, "ARCH", goarch, "SIZE", installedKiB)
	control := []archiveEntry{
		{"md5sums", 0o644, md5sums.Bytes()},
		{"conffiles", 0o644, []byte("/etc/rondo/rondo.env\n")},
		{"control", 0o644, []byte(placeholders.Replace(string(template)))},
	}

	for _, name := range []string{"postinst", "prerm", "postrm"} {
		script, err := b.readDeployFile("debian/" + name)
		if err != nil {
			return nil, err
		}
		control = append(control, archiveEntry{name, 0o755, script})
	}
	return control, nil
}
