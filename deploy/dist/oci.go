package main

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// The media types of the OCI image specification, and those of Helm.
const (
	indexType       = "application/vnd.oci.image.index.v1+json"
	manifestType    = "application/vnd.oci.image.manifest.v1+json"
	imageConfigType = "application/vnd.oci.image.config.v1+json"
	imageLayerType  = "application/vnd.oci.image.layer.v1.tar+gzip"
	chartConfigType = "application/vnd.cncf.helm.config.v1+json"
	chartLayerType  = "application/vnd.cncf.helm.chart.content.v1.tar+gzip"
)

// descriptor refers to a blob by its digest.
type descriptor struct {
	MediaType   string            `json:"mediaType"`
	Digest      string            `json:"digest"`
	Size        int               `json:"size"`
	Platform    map[string]string `json:"platform,omitempty"`
	Annotations map[string]string `json:"annotations,omitempty"`
}

// blobs holds the contents of an OCI image layout, by digest.
type blobs map[string][]byte

func (s blobs) add(mediaType string, data []byte) descriptor {
	digest := fmt.Sprintf("sha256:%x", sha256.Sum256(data))
	s[digest] = data
	return descriptor{MediaType: mediaType, Digest: digest, Size: len(data)}
}

// addManifest adds the manifest of an image or chart with one layer.
func (s blobs) addManifest(config, layer descriptor, annotations map[string]string) (descriptor, error) {
	manifest, err := json.Marshal(map[string]any{
		"schemaVersion": 2,
		"mediaType":     manifestType,
		"config":        config,
		"layers":        []descriptor{layer},
		"annotations":   annotations,
	})
	if err != nil {
		return descriptor{}, err
	}
	return s.add(manifestType, manifest), nil
}

func encodeIndex(manifests []descriptor, annotations map[string]string) ([]byte, error) {
	return json.Marshal(struct {
		SchemaVersion int               `json:"schemaVersion"`
		MediaType     string            `json:"mediaType"`
		Manifests     []descriptor      `json:"manifests"`
		Annotations   map[string]string `json:"annotations,omitempty"`
	}{2, indexType, manifests, annotations})
}

// labels returns the standard labels of the release, which are also its annotations. GitHub links a
// package to the repository that "source" names.
func (b *builder) labels() map[string]string {
	labels := map[string]string{
		"org.opencontainers.image.title":       "rondo",
		"org.opencontainers.image.description": "A leaderless, Dynamo-style distributed key-value database",
		"org.opencontainers.image.licenses":    "Apache-2.0",
		"org.opencontainers.image.source":      b.destination.repositoryURL(),
		"org.opencontainers.image.version":     b.version,
		"org.opencontainers.image.created":     b.modTime.Format(time.RFC3339),
	}
	if b.revision != "" {
		labels["org.opencontainers.image.revision"] = b.revision
	}
	return labels
}

// writeOCIArchive writes the multi-platform image and the chart as an OCI image layout in a tar file.
// Its index has the names under which publish.sh copies them to the registry.
func (b *builder) writeOCIArchive(images []containerImage, chart packagedChart) error {
	contents := blobs{}
	imageIndex, err := b.addImages(contents, images)
	if err != nil {
		return err
	}
	chartManifest, err := contents.addManifest(contents.add(chartConfigType, chart.metadata), contents.add(chartLayerType, chart.archive), b.labels())
	if err != nil {
		return err
	}

	const name = "org.opencontainers.image.ref.name"
	imageIndex.Annotations = map[string]string{name: b.destination.image() + ":" + b.version}
	chartManifest.Annotations = map[string]string{name: b.destination.chart() + ":" + b.version}
	index, err := encodeIndex([]descriptor{imageIndex, chartManifest}, nil)
	if err != nil {
		return err
	}

	files := []archiveEntry{
		{"oci-layout", 0o644, []byte(`{"imageLayoutVersion":"1.0.0"}`)},
		{"index.json", 0o644, index},
	}
	for _, digest := range slices.Sorted(maps.Keys(contents)) {
		files = append(files, archiveEntry{"blobs/" + strings.Replace(digest, ":", "/", 1), 0o644, contents[digest]})
	}
	archive, err := tarArchive(b.modTime, files, nil)
	if err != nil {
		return err
	}
	return b.writeArtifact("rondo_"+b.version+"_oci.tar", 0o644, archive)
}

// addImages adds the image of each platform, and returns the index that makes them one image.
func (b *builder) addImages(contents blobs, images []containerImage) (descriptor, error) {
	manifests := make([]descriptor, len(images))
	for i, image := range images {
		layer, err := gzipBytes(image.layer)
		if err != nil {
			return descriptor{}, err
		}
		manifest, err := contents.addManifest(contents.add(imageConfigType, image.config), contents.add(imageLayerType, layer), b.labels())
		if err != nil {
			return descriptor{}, err
		}
		manifest.Platform = map[string]string{"os": "linux", "architecture": image.goarch}
		manifests[i] = manifest
	}
	index, err := encodeIndex(manifests, b.labels())
	if err != nil {
		return descriptor{}, err
	}
	return contents.add(indexType, index), nil
}
