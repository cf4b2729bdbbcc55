package golden

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/rondodb/rondo/internal/wire"
)

// Sample is a handwritten example of a message or record. Once a release has recorded it, its name and
// value must stay as they are. To cover a new field, add another sample.
type Sample struct {
	name    string
	encoded []byte // by this build

	// check returns an error if this build is incompatible with what a release has recorded.
	check func(recorded []byte) error
}

// Bytes is a sample that this build must encode exactly as every release did.
func Bytes(name string, encoded []byte) Sample {
	return Sample{name, encoded, func(recorded []byte) error {
		if !bytes.Equal(encoded, recorded) {
			return fmt.Errorf("this build writes %s", formatBytes(encoded))
		}
		return nil
	}}
}

// Constant is Bytes for a number or a name that is part of a format.
func Constant(name string, value any) Sample {
	// JSON ignores the Go type and its String method, which may change.
	encoded, err := json.Marshal(value)
	if err != nil {
		return Sample{name: name, check: func([]byte) error { return err }}
	}
	return Bytes(name, encoded)
}

// Readable is a sample whose encoding may vary. What a release has recorded must decode to want.
func Readable[T any](name string, want T, encoded []byte, decode func([]byte) (T, error)) Sample {
	return Sample{name, encoded, func(recorded []byte) error {
		got, err := decode(recorded)
		if err != nil {
			return fmt.Errorf("this build cannot read it: %w", err)
		}
		if !reflect.DeepEqual(got, want) {
			return fmt.Errorf("this build reads %+v, want %+v", got, want)
		}
		return nil
	}}
}

// Exact is both Readable and Bytes.
func Exact[T any](name string, want T, encoded []byte, decode func([]byte) (T, error)) Sample {
	return Sample{name, encoded, func(recorded []byte) error {
		return errors.Join(Readable(name, want, encoded, decode).check(recorded), Bytes(name, encoded).check(recorded))
	}}
}

// Wire is Exact for a message of package wire.
func Wire[T any, M wire.Pointer[T]](name string, message T) Sample {
	var blank T
	return WireInto[T, M](name, message, blank)
}

// WireInto is Wire for a message whose decoding depends on fields that are set in blank.
func WireInto[T any, M wire.Pointer[T]](name string, message, blank T) Sample {
	// Encoding must not write to the message. With a second sender, the race detector checks that.
	var other sync.WaitGroup
	other.Go(func() { wire.Marshal(nil, M(&message)) })
	encoded := wire.Marshal(nil, M(&message))
	other.Wait()
	return Exact(name, message, encoded, func(b []byte) (T, error) {
		decoded := blank
		err := wire.Unmarshal(wire.NewReader(b, errors.New("malformed")), M(&decoded))
		return decoded, err
	})
}

// JSON is Readable for a JSON document, to which later releases may add fields. Only the fields that are
// not zero in value are checked.
func JSON[T any](name string, value T) Sample {
	encoded, err := json.Marshal(value)
	if err != nil {
		return Sample{name: name, check: func([]byte) error { return err }}
	}
	return Readable(name, value, encoded, func(b []byte) (decoded T, err error) {
		err = json.Unmarshal(b, &decoded)
		return decoded, err
	})
}

// Check compares the samples of the package under test with those that each release has recorded. A
// package calls it once, from TestGoldenSamples. Samples that are newer than a release are not compared
// with it.
func Check(t *testing.T, samples ...Sample) {
	t.Helper()
	byName := map[string]Sample{}
	var text []byte
	for _, sample := range samples {
		if _, exists := byName[sample.name]; exists {
			t.Fatalf("two samples are named %q", sample.name)
		}
		byName[sample.name] = sample
		text = fmt.Appendf(text, "%s: %s\n", sample.name, formatBytes(sample.encoded))
	}
	packageDir, err := filepath.Rel(moduleRoot(t), workingDir(t))
	if err != nil {
		t.Fatal(err)
	}
	file := samplesFile(filepath.ToSlash(packageDir))
	output := Output(t)
	WriteFile(t, filepath.Join(output, file), text)

	for _, release := range append(Releases(t), output) {
		recorded, err := os.ReadFile(filepath.Join(release, file))
		if errors.Is(err, fs.ErrNotExist) {
			continue // the package is newer; TestRecordedSamplesAreChecked detects one that has moved
		}
		if err != nil {
			t.Fatal(err)
		}
		for line := range strings.Lines(string(recorded)) {
			if err := checkLine(byName, strings.TrimSuffix(line, "\n")); err != nil {
				t.Errorf("%s has %s%v", filepath.Base(release), line, err)
			}
		}
	}
}

// samplesFile returns the path of a package's samples within the directory of a release.
func samplesFile(packageDir string) string {
	return filepath.Join("samples", strings.ReplaceAll(packageDir, "/", ".")+".txt")
}

func checkLine(samples map[string]Sample, line string) error {
	name, text, _ := strings.Cut(line, ": ")
	sample, exists := samples[name]
	if !exists {
		return errors.New("this build has no such sample")
	}
	recorded, err := parseBytes(text)
	if err != nil {
		return err
	}
	return sample.check(recorded)
}

// formatBytes returns printable ASCII in quotes, and anything else in hexadecimal.
func formatBytes(b []byte) string {
	if bytes.ContainsFunc(b, func(r rune) bool { return r < ' ' || r > '~' }) {
		return hex.EncodeToString(b)
	}
	return fmt.Sprintf("%#q", b)
}

func parseBytes(text string) ([]byte, error) {
	if !strings.HasPrefix(text, "`") && !strings.HasPrefix(text, `"`) {
		return hex.DecodeString(text)
	}
	unquoted, err := strconv.Unquote(text)
	return []byte(unquoted), err
}
