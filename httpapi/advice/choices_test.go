package advice

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

func TestToleranceAndCommands(t *testing.T) {
	oneRegion := []ring.Region{{Name: "eu", Members: 5}}
	twoRegions := []ring.Region{{Name: "eu", Members: 3}, {Name: "us", Members: 3}}
	readReplica := []ring.Region{{Name: "eu", Members: 3}, {Name: "us", Members: 1, ReadReplica: true}}
	each := request.Bucket{N: 3, R: 1, W: request.EachQuorum, DW: request.EachQuorum}
	sloppy := request.DefaultBucket
	sloppy.Sloppy = true
	sloppyMerge := sloppy
	sloppyMerge.Merge = true
	linearizable := request.DefaultBucket
	linearizable.Linearizable = true

	tests := []struct {
		regions  []ring.Region
		settings request.Bucket
		want     string // for each choice: tolerated failures, those tolerated now, and the flags
	}{
		{oneRegion, request.DefaultBucket, "2/1 --r one; none; 2/1 --w one; 1/1 --dw 0"},
		{oneRegion, request.Bucket{N: 5, R: 1, W: request.All, DW: request.None}, "4/4 ; none; 4/0 --w one; 0/0 "},
		{oneRegion, sloppy, "2/2 --r one; none; 4/3 --w one; 3/3 --dw 0"},
		{oneRegion, sloppyMerge, "2/2 --r one; none; 2/2 --w one; 2/2 --dw 0"},
		{twoRegions, sloppy, "5/2 --r one; 1/2 --r local --w local --dw local; 5/2 --w one; 2/2 --dw 0"},
		{[]ring.Region{{Name: "eu", Members: 4}, {Name: "us", Members: 9}}, sloppy, "5/3 --r one; 2/3 --r local --w local --dw local; 5/3 --w one; 3/3 --dw 0"},
		{oneRegion, linearizable, "none; none; none; none"},
		{[]ring.Region{{Name: "eu", Members: 1}}, request.DefaultBucket, "none; none; none; 0/0 --dw 0"},
		{twoRegions, request.DefaultBucket, "5/2 --r one; 1/2 --r local --w local --dw local; 5/2 --w one; 2/2 --dw 0"},
		{twoRegions, each, "5/5 ; 1/1 --w local --dw local; 5/1 --w one --dw quorum; 1/1 --dw 0"},
		{twoRegions, request.Bucket{N: 1, R: 1, W: request.EachQuorum, DW: request.EachQuorum}, "1/1 ; 0/0 --w local --dw local; 1/0 --w one --dw quorum; 0/0 --dw 0"},
		{readReplica, request.DefaultBucket, "3/1 --r one; 0/1 --r local --w local --dw local; 2/1 --w one; 1/1 --dw 0"},
	}
	for _, test := range tests {
		b := bucket{name: "b", settings: test.settings, regions: test.regions}
		var got []string
		for _, choice := range b.advise().Choices {
			assert.NotEmpty(t, choice.Summary, "without samples: %+v", choice)
			assert.Nil(t, choice.StaleShare, "without samples: %+v", choice)
			assert.Nil(t, choice.WriteSavingMS, "without samples: %+v", choice)
			if choice.State == api.ChoiceNotApplicable {
				got = append(got, "none")
				continue
			}
			flags := strings.TrimPrefix(choice.Command, "rondo buckets set b ")
			assert.Equal(t, requestFor(flags), choice.Request)
			got = append(got, fmt.Sprintf("%d/%d %s", *choice.ToleratedFailures, *choice.ToleratedNow, flags))
		}
		if text := strings.Join(got, "; "); text != test.want {
			t.Errorf("%+v in %+v:\ngot  %s\nwant %s", test.settings, test.regions, text, test.want)
		}
	}
}

// requestFor returns the request that is equivalent to "rondo buckets set b" with flags.
func requestFor(flags string) string {
	if flags == "" {
		return ""
	}
	fields := regexp.MustCompile(`--(\w+) (\w+)`).ReplaceAllString(flags, `"$1":"$2"`)
	return "PATCH /v1/buckets/b {" + strings.ReplaceAll(fields, " ", ",") + "}"
}
