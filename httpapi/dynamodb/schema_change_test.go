package dynamodb

import (
	"fmt"
	"testing"

	"github.com/rondodb/rondo/httpapi/dynamodb/schema"
	"github.com/rondodb/rondo/quorum/request"
)

// A proposer learns the settings only after other changes, which follow or replace its proposal.
func TestSchemaChangeIsAppliedAtMostOnce(t *testing.T) {
	for _, earlier := range []int{0, 1, rememberedChanges} {
		for others := 1; others <= rememberedChanges+1; others++ {
			for _, hasWon := range []bool{false, true} {
				t.Run(fmt.Sprint(earlier, "-", others, "-", hasWon), func(t *testing.T) {
					testMissedResult(t, earlier, others, hasWon)
				})
			}
		}
	}
}

func testMissedResult(t *testing.T, earlier, others int, hasWon bool) {
	changed := &table{Table: &schema.Table{ID: "id", Key: counterTable.Key, BillingMode: schema.PayPerRequest}}
	must := func(settings request.Bucket, err error) request.Bucket {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return settings
	}
	settings := must(changed.ApplyTo(request.DefaultBucket, nil))
	changeByOthers := func(count int) {
		for range count {
			settings = must(newSchemaChange(changed, func(*schema.Table) error { return nil }).applyTo(settings))
		}
	}
	increment := newSchemaChange(changed, func(definition *schema.Table) error {
		definition.Capacity.MaxRead++
		return nil
	})

	changeByOthers(earlier)
	proposed := must(increment.applyTo(settings))
	if hasWon {
		settings = proposed
	}
	changeByOthers(others)

	settings, err := increment.applyTo(settings)
	if others >= rememberedChanges && err != nil && mayBeApplied(err) {
		return
	}
	final, err := schema.Decode(must(settings, err).Table)
	if err != nil || final.Capacity.MaxRead != 1 || increment.result.Capacity.MaxRead != 1 {
		t.Errorf("the schema is %s (%v), and the response shows %+v", settings.Table, err, increment.result.Capacity)
	}
}
