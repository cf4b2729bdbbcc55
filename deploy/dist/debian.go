package main

import (
	"bytes"
	"crypto/md5" // which Debian packages list
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// places says where a Debian package puts the files of an archive.
var places = map[string]string{
	"rondo":                  "usr/bin/rondo",
	"rondo.service":          "usr/lib/systemd/system/rondo.service",
	"rondo.env":              "etc/rondo/rondo.env",
	"backup.env":             "etc/rondo/backup.env",
	"rondo-backup.service":   "usr/lib/systemd/system/rondo-backup.service",
	"rondo-backup.timer":     "usr/lib/systemd/system/rondo-backup.timer",
	"LICENSE":                "usr/share/doc/rondo/copyright",
	"NOTICES":                "usr/share/doc/rondo/NOTICES",
	"completions/rondo.bash": "usr/share/bash-completion/completions/rondo",
	"completions/_rondo":     "usr/share/zsh/vendor-completions/_rondo",
	"completions/rondo.fish": "usr/share/fish/vendor_completions.d/rondo.fish",
}

// debian returns a Debian package with the files of an archive.
func (b *builder) debian(arch string, files []file) ([]byte, error) {
	var data []file
	var sums bytes.Buffer
	size := 0
	for _, f := range files {
		place := places[f.name]
		if place == "" {
			continue
		}
		if strings.HasSuffix(f.name, ".service") {
			f.data = bytes.ReplaceAll(f.data, []byte("/usr/local/bin/"), []byte("/usr/bin/"))
		}
		data = append(data, file{place, f.mode, f.data})
		fmt.Fprintf(&sums, "%x  %s\n", md5.Sum(f.data), place)
		size += len(f.data)
	}
	control := []file{
		{"md5sums", 0o644, sums.Bytes()}, {"conffiles", 0o644, []byte("/etc/rondo/rondo.env\n/etc/rondo/backup.env\n")},
	}
	for _, name := range []string{"control", "postinst", "prerm", "postrm"} {
		text, err := os.ReadFile(filepath.Join(b.source, "deploy", "debian", name))
		if err != nil {
			return nil, err
		}
		mode := os.FileMode(0o755)
		if name == "control" {
			mode = 0o644
			text = []byte(strings.NewReplacer("VERSION", b.version, "ARCH", arch, "SIZE",
				fmt.Sprint((size+1023)/1024)).Replace(string(text)))
		}
		control = append(control, file{name, mode, text})
	}
	first, err := packed(b.time, control)
	if err != nil {
		return nil, err
	}
	second, err := packed(b.time, data)
	if err != nil {
		return nil, err
	}
	return library(b.time, []file{
		{"debian-binary", 0, []byte("2.0\n")},
		{"control.tar.gz", 0, first},
		{"data.tar.gz", 0, second},
	}), nil
}
