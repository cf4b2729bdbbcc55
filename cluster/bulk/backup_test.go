package bulk

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cluster/backup/store"
)

func TestAdviceForS3Errors(t *testing.T) {
	t.Setenv("AWS_ACCESS_KEY_ID", "id")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
	for _, test := range []struct {
		status int
		code   string
		advice string
	}{
		{http.StatusNotFound, "NoSuchBucket", "create the S3 bucket"},
		{http.StatusForbidden, "InvalidAccessKeyId", "check the S3 credentials"},
		{http.StatusForbidden, "SignatureDoesNotMatch", "check the S3 credentials"},
		{http.StatusForbidden, "AccessDenied", "write access"},
	} {
		t.Run(test.code, func(t *testing.T) {
			s3 := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				w.WriteHeader(test.status)
				fmt.Fprintf(w, "<Error><Code>%s</Code></Error>", test.code)
			}))
			defer s3.Close()
			location, err := store.Open("s3://backups/rondo", func(name string) (string, bool) {
				value, isSet := map[string]string{"AWS_ENDPOINT_URL": s3.URL}[name]
				return value, isSet
			})
			require.NoError(t, err)

			_, err = Engine{Terms: APITerms}.NewBackup(location, BackupOptions{}).Run(t.Context())
			assert.Contains(t, AdviceOf(err), test.advice, "advice for %v", err)
		})
	}
}
