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
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/atomicfile"
)

func noEnv(string) (string, bool) { return "", false }

// s3 starts a server, and returns what the variables of its users are.
func s3(t *testing.T, bucket string) func(string) (string, bool) {
	t.Helper()
	backend := s3mem.New()
	require.NoError(t, backend.CreateBucket(bucket))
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
			require.NoError(t, err)
			ctx := t.Context()
			files, err := s.List(ctx, "data")
			require.NoError(t, err, "at first")
			require.Empty(t, files, "at first")
			large := bytes.Repeat([]byte("large"), 1<<20)
			for name, content := range map[string][]byte{
				"data/a": []byte("a"), "data/b": large, "data/c": []byte("old"),
				"lists/d": []byte("d"),
			} {
				require.NoError(t, s.Put(ctx, name, content))
			}
			require.NoError(t, s.Put(ctx, "data/c", []byte("new")))
			for name, want := range map[string]string{
				"data/a": "a", "data/b": string(large), "data/c": "new",
			} {
				got, err := s.Get(ctx, name)
				require.NoError(t, err, name)
				assert.Equal(t, want, string(got), name)
			}
			if _, err := s.Get(ctx, "data/x"); !errors.Is(err, ErrNotFound) {
				t.Errorf("Get of a missing file: got %v, want ErrNotFound", err)
			}
			for range 2 {
				require.NoError(t, s.Remove(ctx, "data/a"))
			}
			files, err = s.List(ctx, "data")
			require.NoError(t, err)
			slices.SortFunc(files, func(a, b File) int { return strings.Compare(a.Name, b.Name) })
			require.Len(t, files, 2)
			assert.Equal(t, "data/b", files[0].Name)
			assert.Equal(t, int64(len(large)), files[0].Size)
			assert.Equal(t, "data/c", files[1].Name)
			assert.LessOrEqual(t, time.Since(files[1].Modified).Abs(), time.Minute)
		})
	}
}

// The temporary file of a killed process is not listed, and is removed after an hour.
func TestStaleTempFile(t *testing.T) {
	s := Dir(filepath.Join(t.TempDir(), "new"))
	require.NoError(t, s.Put(t.Context(), "data/a", []byte("a")))
	part := s.path("data/" + atomicfile.TempPrefix + "1")
	require.NoError(t, os.WriteFile(part, []byte("half"), 0o600))
	for _, age := range []time.Duration{0, staleTempAge + time.Hour} {
		then := time.Now().Add(-age)
		require.NoError(t, os.Chtimes(part, then, then))
		files, err := s.List(t.Context(), "data")
		require.NoError(t, err)
		assert.Len(t, files, 1)
		if _, err := os.Stat(part); errors.Is(err, os.ErrNotExist) != (age > 0) {
			t.Errorf("Stat of a temporary file of age %v: got %v, want ErrNotExist: %v", age, err, age > 0)
		}
	}
}

// A typo or an unmounted disk does not start backups in an unintended location.
func TestInvalidLocations(t *testing.T) {
	for _, url := range []string{
		"", "backups", "file://backups", "file://backups/x", "file:///", "s3:///x",
		"s3://", "http://host/x", "s3://bucket/x?region=eu", "s3://key:secret@bucket/x",
	} {
		_, err := Open(url, noEnv)
		require.Error(t, err, "%q", url)
		assert.NotContains(t, err.Error(), "secret", "%q", url)
	}
	s := Dir(filepath.Join(t.TempDir(), "missing", "backups"))
	if err := s.Put(t.Context(), "data/a", nil); err == nil {
		t.Error("it made the folder of a disk that is missing")
	}
	if _, err := s.List(t.Context(), "data"); err == nil {
		t.Error("it found no backups on a disk that is missing")
	}
}
