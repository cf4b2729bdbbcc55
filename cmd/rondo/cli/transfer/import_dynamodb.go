package transfer

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/rondodb/rondo/cluster/bulk/input"
	"github.com/rondodb/rondo/internal/humanize"
	"github.com/rondodb/rondo/internal/textfile"
)

// The manifests of DynamoDB's export to S3. Each has a checksum file of the same stem.
const (
	filesManifest   = "manifest-files.json"
	summaryManifest = "manifest-summary.json"
)

func isDynamoDBManifest(file string) bool {
	name := filepath.Base(file)
	stem := strings.TrimSuffix(name, filepath.Ext(name))
	return (stem+".json" == filesManifest || stem+".json" == summaryManifest) && exists(filepath.Join(filepath.Dir(file), filesManifest))
}

func exists(file string) bool {
	_, err := os.Stat(file)
	return !errors.Is(err, os.ErrNotExist) // opening it reports any other error
}

// findDynamoDBExport returns the directory with the manifests. People name that, its directory "data", or
// their copy of the bucket, which has AWSDynamoDB/ID.
func findDynamoDBExport(dir string) (string, error) {
	if exists(filepath.Join(dir, filesManifest)) {
		return dir, nil
	}
	if parent := filepath.Join(dir, ".."); filepath.Base(dir) == "data" && exists(filepath.Join(parent, filesManifest)) {
		return parent, nil
	}
	parent := dir
	if exists(filepath.Join(dir, "AWSDynamoDB")) {
		parent = filepath.Join(dir, "AWSDynamoDB")
	}
	entries, err := os.ReadDir(parent)
	if err != nil {
		return "", fmt.Errorf("open input: %w", err)
	}
	var found []string
	for _, entry := range entries {
		if export := filepath.Join(parent, entry.Name()); entry.IsDir() && exists(filepath.Join(export, filesManifest)) {
			found = append(found, export)
		}
	}
	switch len(found) {
	case 0:
		return "", fmt.Errorf("%s is a directory: name its files, or the directory of an export of DynamoDB that has %s", dir, filesManifest)
	case 1:
		return found[0], nil
	}
	return "", fmt.Errorf("%s has several exports of DynamoDB: name one of %s", dir, strings.Join(found, ", "))
}

// addDynamoDBExport adds the data files that the manifest of an export lists, so that none can be missing.
func (f *importFiles) addDynamoDBExport(named string) error {
	dir, err := findDynamoDBExport(named)
	if err != nil {
		return err
	}
	dir = filepath.Clean(dir)
	if slices.Contains(f.exports, dir) { // the shell's DIR/* names an export several times
		return nil
	}
	f.exports = append(f.exports, dir)

	files, err := listDataFiles(dir)
	if err != nil {
		return err
	}
	for _, file := range files {
		info, err := os.Stat(file.path)
		if err != nil {
			return fmt.Errorf("the export is incomplete: %w", err)
		}
		f.size += info.Size()
	}
	f.waiting = append(f.waiting, files...)
	return nil
}

// listDataFiles reads the manifests of an export, and checks that they agree.
func listDataFiles(dir string) (files []importFile, err error) {
	manifest, err := textfile.ReadFile(filepath.Join(dir, filesManifest))
	if err != nil {
		return nil, err
	}
	var items int64
	for decoder := json.NewDecoder(bytes.NewReader(manifest)); decoder.More() || len(files) == 0; {
		var entry struct {
			Key       string `json:"dataFileS3Key"`
			ItemCount int64  `json:"itemCount"`
		}
		if err := decoder.Decode(&entry); err != nil || entry.Key == "" {
			return nil, fmt.Errorf("%s is not a list of data files: download it again, or name the files in %s", filepath.Join(dir, filesManifest), filepath.Join(dir, "data"))
		}
		items += entry.ItemCount
		files = append(files, importFile{path: findDataFile(dir, entry.Key), format: input.DynamoDB, records: entry.ItemCount})
	}
	return files, checkSummary(filepath.Join(dir, summaryManifest), items)
}

// findDataFile returns where the object with a key is, or else where it should be. A browser saves all files
// of a download in one directory, and may decompress them.
func findDataFile(dir, key string) string {
	name := path.Base(key)
	usual := filepath.Join(dir, "data", name)
	for _, file := range []string{usual, filepath.Join(dir, name)} {
		for _, candidate := range []string{file, strings.TrimSuffix(file, ".gz")} {
			if exists(candidate) {
				return candidate
			}
		}
	}
	return usual
}

// checkSummary fails unless the summary, if it was downloaded, describes a full export of so many items.
func checkSummary(file string, items int64) error {
	if !exists(file) {
		return nil
	}
	text, err := textfile.ReadFile(file)
	if err != nil {
		return err
	}
	var summary struct {
		ExportType, OutputFormat string
		ItemCount                int64
	}
	if err := json.Unmarshal(text, &summary); err != nil {
		return fmt.Errorf("read %s: %w", file, err)
	}
	switch {
	case summary.ExportType == "INCREMENTAL_EXPORT" || summary.OutputFormat == "ION":
		return fmt.Errorf("%s describes an export that is incremental or in Amazon Ion: make a full export in the format DynamoDB JSON", file)
	case summary.ItemCount > items:
		return fmt.Errorf("%s counts %s, but %s lists only %s: download the export again", file, humanize.Plural(summary.ItemCount, "item"), filesManifest, humanize.Count(items))
	}
	return nil
}
