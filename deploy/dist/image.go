package main

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
)

// containerUID is the unprivileged user that runs the node. It must match USER in deploy/Dockerfile.
const containerUID = 65532

// containerImage is the image for one architecture.
type containerImage struct {
	goarch string
	config []byte // JSON, which both Docker and the OCI image specification define
	layer  []byte // an uncompressed tar archive
}

// buildContainerImage builds the image that deploy/Dockerfile describes, without a container engine.
func (b *builder) buildContainerImage(goarch string, files []archiveEntry, labels map[string]string) (containerImage, error) {
	dockerfile, err := b.readDeployFile("Dockerfile")
	if err != nil {
		return containerImage{}, err
	}
	stage, err := parseFinalStage(string(dockerfile))
	if err != nil {
		return containerImage{}, err
	}
	stage.Labels = labels
	layer, err := b.imageLayer(files)
	if err != nil {
		return containerImage{}, err
	}

	config, err := json.Marshal(map[string]any{
		"architecture": goarch,
		"os":           "linux",
		"created":      b.modTime,
		"config":       stage,
		"rootfs": map[string]any{
			"type":     "layers",
			"diff_ids": []string{fmt.Sprintf("sha256:%x", sha256.Sum256(layer))},
		},
	})
	if err != nil {
		return containerImage{}, err
	}
	return containerImage{goarch: goarch, config: config, layer: layer}, nil
}

// dockerArchive returns an image as a tar archive in the format that "docker load" reads.
func (b *builder) dockerArchive(image containerImage, tag string) ([]byte, error) {
	configName := fmt.Sprintf("%x.json", sha256.Sum256(image.config))
	manifest, err := json.Marshal([]map[string]any{{
		"Config":   configName,
		"RepoTags": []string{tag},
		"Layers":   []string{"layer.tar"},
	}})
	if err != nil {
		return nil, err
	}
	return tarArchive(b.modTime, []archiveEntry{
		{"manifest.json", 0o644, manifest},
		{configName, 0o644, image.config},
		{"layer.tar", 0o644, image.layer},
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
