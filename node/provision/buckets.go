package provision

import (
	"context"
	"errors"
	"reflect"
	"slices"
	"strings"

	"github.com/rondodb/rondo/internal/wire"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/storage/fields"
)

var errBucketRecord = errors.New("malformed record of a provisioned bucket")

func encodeSettings(settings request.Bucket) []byte {
	settings = withSortedIndexes(settings)
	return wire.Marshal(nil, &settings)
}

// withSortedIndexes makes settings comparable. The order of indexes has no effect, and a PATCH cannot change it.
func withSortedIndexes(settings request.Bucket) request.Bucket {
	settings.Index = strings.Join(slices.Sorted(strings.SplitSeq(settings.Index, "\n")), "\n")
	return settings
}

// editBucket applies the settings that have changed in a bucket's entry, or returns errNothingToDo.
func (p *Provisioner) editBucket(ctx context.Context, name string) error {
	if _, err := p.editedSettings(name, p.config.Buckets.Entry(name).Settings); err != nil {
		return err
	}
	if ready, _ := p.config.Membership.Ready(); !ready {
		return errNotInCluster
	}
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	return p.config.Buckets.Update(ctx, name, func(current request.Bucket) (request.Bucket, error) {
		return p.editedSettings(name, current)
	})
}

// editedSettings returns a bucket's settings with the changes of its entry, or errNothingToDo.
func (p *Provisioner) editedSettings(name string, current request.Bucket) (request.Bucket, error) {
	applied, err := p.currentLedger()
	if err != nil {
		return current, err
	}
	declared := p.config.Spec.buckets[name]
	latest, recorded := applied.edits.Buckets[name]
	isOthers := p.config.Buckets.Entry(name).UsesDefaults || current.Table != "" // it was dropped, or existed before
	if declared == nil || !recorded || isOthers || slices.Equal(latest, encodeSettings(*declared)) {
		return current, errNothingToDo
	}

	e := p.newEdit(applied)
	settingsIn := func(v version) string { return v.Buckets[name] }
	isEdited := e.continuesFrom(digest(latest), settingsIn) && !applied.edits.isRollback(e)
	if _, different := e.votes(settingsIn); different > 0 && !isEdited {
		return current, errNothingToDo
	}
	var previous request.Bucket
	if err := wire.Unmarshal(wire.NewReader(latest, errBucketRecord), &previous); err != nil {
		return current, err
	}
	return mergeSettings(current, previous, *declared), nil
}

// mergeSettings applies the differences between two entries to the current settings, which keep what the API has
// changed otherwise.
func mergeSettings(current, previous, declared request.Bucket) request.Bucket {
	indexes := fields.SplitDefinitions(current.Index)
	before := fields.SplitDefinitions(previous.Index)
	after := fields.SplitDefinitions(declared.Index)
	indexes = slices.DeleteFunc(indexes, func(index string) bool {
		return slices.Contains(before, index) && !slices.Contains(after, index)
	})
	for _, index := range after {
		if !slices.Contains(before, index) {
			indexes = withItem(indexes, index)
		}
	}

	merged := reflect.ValueOf(&current).Elem()
	for i := range merged.NumField() {
		if setting := reflect.ValueOf(declared).Field(i); !setting.Equal(reflect.ValueOf(previous).Field(i)) {
			merged.Field(i).Set(setting)
		}
	}
	current.Index = strings.Join(indexes, "\n")
	return current
}
