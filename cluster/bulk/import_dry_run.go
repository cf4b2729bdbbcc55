package bulk

import (
	"bytes"
	"context"
	"net/http"
	"strings"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/cluster/dynamotable/schema"
)

// dryRun predicts which records the nodes would refuse, as far as that does not depend on stored keys.
type dryRun struct {
	bucket   string
	settings api.Bucket
	table    *schema.Table // nil if the bucket is none
	user     auth.User
	maxValue int64 // in bytes; 0 if the node does not say
}

// newDryRun asks the cluster for its rules.
func (im *Import) newDryRun(ctx context.Context, settings api.Bucket) (*dryRun, error) {
	var me *api.User
	err := retry(ctx, maxAttempts, func() (err error) {
		// An empty batch checks the consistency levels.
		if _, err := im.engine.Client.With(im.options.Write).Batch(ctx, im.options.Bucket, nil); err != nil {
			return err
		}
		me, err = admin.WhoAmI(ctx, im.engine.Client)
		return err
	})
	if err != nil {
		return nil, err
	}
	d := &dryRun{bucket: im.options.Bucket, settings: settings, maxValue: me.MaxValue}
	for _, text := range me.Grants {
		grant, err := auth.ParseGrant(text)
		if err != nil {
			return nil, err
		}
		d.user.Grants = append(d.user.Grants, grant)
	}
	d.table, err = tableOf(settings)
	return d, err
}

// results returns what a batch with these records would.
func (d *dryRun) results(records []record) []api.Result {
	results := make([]api.Result, len(records))
	for i := range records {
		results[i].Status = http.StatusOK
		if refusal := d.check(&records[i]); refusal != nil {
			results[i].Problem = *refusal
		}
		results[i].Outcome = api.NotApplied
	}
	return results
}

func (d *dryRun) check(rec *record) *api.Problem {
	switch {
	case len(rec.Key) > api.MaxKey:
		return invalidProblem("a key must have 1 to %d bytes, but this one has %d", api.MaxKey, len(rec.Key))
	case !d.user.IsAllowed(auth.Write, d.bucket, rec.Key):
		return &api.Problem{Status: http.StatusForbidden, Code: "permission_denied", Detail: "the user may not write this key"}
	case len(rec.Values) > 1 && d.settings.Resolve != api.DefaultBucket.Resolve:
		return invalidProblem("the key has %d versions, and this bucket holds only one of each key: merge them, or use a bucket with resolve=siblings", len(rec.Values))
	}

	limits := RestoreLimits{
		IsAdmin:  !rec.IsNew && d.user.IsAllowed(auth.Admin, "", ""), // a put has the same limits for everybody
		IsMerge:  d.settings.Resolve == "merge",
		MaxValue: d.maxValue,
	}
	if refusal := limits.Check(rec.Values); refusal != nil {
		if rec.IsNew {
			refusal.Detail, _, _ = strings.Cut(refusal.Detail, ": only an admin")
		}
		return refusal
	}
	for _, value := range rec.Values {
		isJSON := value.ContentType == "application/json"
		if isJSON {
			if err := api.CheckJSON(value.Data); err != nil {
				return invalidProblem("%v", err)
			}
		}
		if limits.IsMerge && !bytes.HasPrefix(bytes.TrimSpace(value.Data), []byte("{")) {
			return invalidProblem(`a merge bucket accepts only JSON objects, such as {"a":1}`)
		}
		if d.table != nil {
			it, err := d.table.DecodeValue(nil, rec.Key, value.ContentType, value.Data)
			if err == nil && rec.IsNew {
				err = d.table.CheckItem(it)
			}
			if err != nil {
				return invalidProblem("bucket %s is a DynamoDB table, and the value is not a valid item: %v", d.bucket, err)
			}
		}
	}
	return nil
}
