package main

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
)

// containerUID is the unprivileged user that runs the node. It must match USER in deploy/Dockerfile.
const containerUID = 65532

// writeContainerImage writes the compressed image for an architecture, tagged with the version and
// with "latest".
func (b *builder) writeContainerImage(goarch string, files []archiveEntry) error {
	image, err := b.buildContainerImage(goarch, files, "rondo:latest", "rondo:"+b.version)
	if err != nil {
		return err
	}
	compressed, err := gzipBytes(image)
	if err != nil {
		return err
	}
	return b.writeArtifact(fmt.Sprintf("rondo_%s_image_%s.tar.gz", b.version, goarch), 0o644, compressed)
}

// buildContainerImage builds the image that deploy/Dockerfile describes, without a container
// engine. It returns a tar archive in the format that "docker load" reads.
func (b *builder) buildContainerImage(goarch string, files []archiveEntry, tags ...string) ([]byte, error) {
	dockerfile, err := b.readDeployFile("Dockerfile")
	if err != nil {
		return nil, err
	}
	config, err := parseFinalStage(string(dockerfile))
	if err != nil {
		return nil, err
	}
	layer, err := b.imageLayer(files)
	if err != nil {
		return nil, err
	}

	metadata, err := json.Marshal(map[string]any{
		"architecture": goarch,
		"os":           "linux",
		"created":      b.modTime,
		"config":       config,
		"rootfs": map[string]any{
			"type":     "layers",
			"diff_ids": []string{fmt.Sprintf("sha256:%x", sha256.Sum256(layer))},
		},
	})
	if err != nil {
		return nil, err
	}
	metadataName := fmt.Sprintf("%x.json", sha256.Sum256(metadata))

	manifest, err := json.Marshal([]map[string]any{{
		"Config":   metadataName,
		"RepoTags": tags,
		"Layers":   []string{"layer.tar"},
	}})
	if err != nil {
		return nil, err
	}
	return tarArchive(b.modTime, []archiveEntry{
		{"manifest.json", 0o644, manifest},
		{metadataName, 0o644, metadata},
		{"layer.tar", 0o644, layer},
	}, nil)
}

// imageLayer returns the image's only layer: the writable directories, the binary and the licenses.
func (b *builder) imageLayer(files []archiveEntry) ([]byte, error) {
	entries := []archiveEntry{{"backups/", 0o700, nil}, {"data/", 0o755, nil}, {"secret/", 0o700, nil}, {"tmp/", 0o755, nil}}
	owners := map[string]int{"backups/": containerUID, "data/": containerUID, "secret/": containerUID, "tmp/": containerUID}
	for _, f := range files {
		if f.name == "rondo" || f.name == "LICENSE" || f.name == "NOTICES" {
			entries = append(entries, f)
		}
	}
	return tarArchive(b.modTime, entries, owners)
}
