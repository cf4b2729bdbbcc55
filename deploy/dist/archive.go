package main

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"compress/gzip"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"
	"time"
)

// archiveEntry is an entry in an archive.
type archiveEntry struct {
	name string      // slash-separated path; a trailing slash marks a directory
	mode fs.FileMode // permission bits
	data []byte
}

// tarArchive returns a tar archive of the files and their parent directories. owners maps entry
// names to a user and group ID; all other entries belong to root.
func tarArchive(modTime time.Time, files []archiveEntry, owners map[string]int) ([]byte, error) {
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	for _, f := range withParentDirs(files) {
		header := &tar.Header{
			Typeflag: tar.TypeReg,
			Name:     f.name,
			Mode:     int64(f.mode),
			Size:     int64(len(f.data)),
			ModTime:  modTime,
			Uid:      owners[f.name],
			Gid:      owners[f.name],
			Format:   tar.FormatUSTAR,
		}
		if strings.HasSuffix(f.name, "/") {
			header.Typeflag = tar.TypeDir
		}
		if err := w.WriteHeader(header); err != nil {
			return nil, err
		}
		if _, err := w.Write(f.data); err != nil {
			return nil, err
		}
	}
	err := w.Close()
	return out.Bytes(), err
}

// inDirectory returns the files with dir prepended to their names.
func inDirectory(dir string, files []archiveEntry) []archiveEntry {
	nested := make([]archiveEntry, len(files))
	for i, f := range files {
		nested[i] = archiveEntry{path.Join(dir, f.name), f.mode, f.data}
	}
	return nested
}

// withParentDirs returns the files in order, with an entry for each parent directory inserted
// before the first file in it.
func withParentDirs(files []archiveEntry) []archiveEntry {
	var entries []archiveEntry
	seen := map[string]bool{}
	for _, f := range files {
		var missing []archiveEntry // innermost first
		for dir := path.Dir(strings.TrimSuffix(f.name, "/")); dir != "." && !seen[dir]; dir = path.Dir(dir) {
			seen[dir] = true
			missing = append(missing, archiveEntry{dir + "/", 0o755, nil})
		}
		slices.Reverse(missing)
		entries = append(entries, missing...)
		entries = append(entries, f)
	}
	return entries
}

// tarGzArchive returns a gzipped tar archive in which all entries belong to root.
func tarGzArchive(modTime time.Time, files []archiveEntry) ([]byte, error) {
	archive, err := tarArchive(modTime, files, nil)
	if err != nil {
		return nil, err
	}
	return gzipBytes(archive)
}

func gzipBytes(data []byte) ([]byte, error) {
	var out bytes.Buffer
	w := gzip.NewWriter(&out)
	if _, err := w.Write(data); err != nil {
		return nil, err
	}
	err := w.Close()
	return out.Bytes(), err
}

func zipArchive(modTime time.Time, files []archiveEntry) ([]byte, error) {
	var out bytes.Buffer
	w := zip.NewWriter(&out)
	for _, f := range files {
		header := &zip.FileHeader{Name: f.name, Method: zip.Deflate, Modified: modTime}
		header.SetMode(f.mode)
		entry, err := w.CreateHeader(header)
		if err != nil {
			return nil, err
		}
		if _, err := entry.Write(f.data); err != nil {
			return nil, err
		}
	}
	err := w.Close()
	return out.Bytes(), err
}

// arArchive returns an archive in the ar format, the outer container of a Debian package. It
// ignores the files' modes.
func arArchive(modTime time.Time, files []archiveEntry) []byte {
	out := bytes.NewBufferString("!<arch>\n")
	for _, f := range files {
		// The header has fixed-width fields: name, modification time, user, group, mode and size.
		fmt.Fprintf(out, "%-16s%-12d%-6d%-6d%-8o%-10d`\n", f.name, modTime.Unix(), 0, 0, 0o100644, len(f.data))
		out.Write(f.data)
		if len(f.data)%2 == 1 {
			out.WriteByte('\n') // entries are aligned to two bytes
		}
	}
	return out.Bytes()
}
