package store

import (
	"bytes"
	"errors"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
)

func noEnv(string) (string, bool) { return "", false }

// s3 starts a server, and returns what the variables of its users are.
func s3(t *testing.T, bucket string) func(string) (string, bool) {
	t.Helper()
	backend := s3mem.New()
	if err := backend.CreateBucket(bucket); err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(gofakes3.New(backend).Server())
	t.Cleanup(server.Close)
	t.Setenv("AWS_ACCESS_KEY_ID", "key")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
	return func(name string) (string, bool) {
		value, ok := map[string]string{
			"AWS_ENDPOINT_URL": server.URL, "AWS_REGION": "eu-west-1",
		}[name]
		return value, ok
	}
}

// The directory store and the S3 store behave identically.
func TestStores(t *testing.T) {
	for name, open := range map[string]func(t *testing.T) (Store, error){
		"folder": func(t *testing.T) (Store, error) {
			return Open("file://"+filepath.ToSlash(filepath.Join(t.TempDir(), "new")), noEnv)
		},
		"path": func(t *testing.T) (Store, error) {
			return Open(t.TempDir(), noEnv)
		},
		"s3": func(t *testing.T) (Store, error) {
			return Open("s3://safe/a/b/", s3(t, "safe"))
		},
		"s3 without path": func(t *testing.T) (Store, error) {
			return Open("s3://safe", s3(t, "safe"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			s, err := open(t)
			if err != nil {
				t.Fatal(err)
			}
			ctx := t.Context()
			if files, err := s.List(ctx, "data"); err != nil || len(files) != 0 {
				t.Fatalf("at first: %v, %v", files, err)
			}
			large := bytes.Repeat([]byte("large"), 1<<20)
			for name, content := range map[string][]byte{
				"data/a": []byte("a"), "data/b": large, "data/c": []byte("old"),
				"lists/d": []byte("d"),
			} {
				if err := s.Put(ctx, name, content); err != nil {
					t.Fatal(err)
				}
			}
			if err := s.Put(ctx, "data/c", []byte("new")); err != nil {
				t.Fatal(err)
			}
			for name, want := range map[string]string{
				"data/a": "a", "data/b": string(large), "data/c": "new",
			} {
				if got, err := s.Get(ctx, name); err != nil || string(got) != want {
					t.Errorf("%s: got %d bytes, %v, want %d", name, len(got), err, len(want))
				}
			}
			if _, err := s.Get(ctx, "data/x"); !errors.Is(err, ErrNotFound) {
				t.Errorf("a file that is not there: %v", err)
			}
			for range 2 {
				if err := s.Remove(ctx, "data/a"); err != nil {
					t.Fatal(err)
				}
			}
			files, err := s.List(ctx, "data")
			if err != nil {
				t.Fatal(err)
			}
			slices.SortFunc(files, func(a, b File) int { return strings.Compare(a.Name, b.Name) })
			if len(files) != 2 || files[0].Name != "data/b" ||
				files[0].Size != int64(len(large)) || files[1].Name != "data/c" ||
				time.Since(files[1].Modified).Abs() > time.Minute {
				t.Errorf("got %+v", files)
			}
		})
	}
}

// The temporary file of a killed process is not listed, and is removed after a day.
func TestStaleTempFile(t *testing.T) {
	s := Dir(filepath.Join(t.TempDir(), "new"))
	if err := s.Put(t.Context(), "data/a", []byte("a")); err != nil {
		t.Fatal(err)
	}
	part := s.path("data/" + tempPrefix + "1")
	if err := os.WriteFile(part, []byte("half"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, age := range []time.Duration{0, staleTempAge + time.Hour} {
		then := time.Now().Add(-age)
		if err := os.Chtimes(part, then, then); err != nil {
			t.Fatal(err)
		}
		files, err := s.List(t.Context(), "data")
		if err != nil || len(files) != 1 {
			t.Errorf("got %v, %v", files, err)
		}
		if _, err := os.Stat(part); errors.Is(err, os.ErrNotExist) != (age > 0) {
			t.Errorf("%v old: %v", age, err)
		}
	}
}

// A typo or an unmounted disk does not start backups in an unintended location.
func TestInvalidLocations(t *testing.T) {
	for _, url := range []string{
		"", "backups", "file://backups", "file://backups/x", "file:///", "s3:///x",
		"s3://", "http://host/x", "s3://bucket/x?region=eu", "s3://key:secret@bucket/x",
	} {
		if _, err := Open(url, noEnv); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%q: got %v", url, err)
		}
	}
	s := Dir(filepath.Join(t.TempDir(), "missing", "backups"))
	if err := s.Put(t.Context(), "data/a", nil); err == nil {
		t.Error("it made the folder of a disk that is missing")
	}
	if _, err := s.List(t.Context(), "data"); err == nil {
		t.Error("it found no backups on a disk that is missing")
	}
}
