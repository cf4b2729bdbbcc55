package sigv4

import (
	"bufio"
	"encoding/json"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// The credentials of testdata/generate.py.
const (
	accessKey = "example_access_key"
	secretKey = "example secret key"
)

// vector is a request that botocore has signed.
type vector struct {
	Name    string
	Request string // as sent over HTTP/1.1
}

func loadVectors(t testing.TB) []vector {
	t.Helper()
	encoded, err := os.ReadFile("testdata/botocore.json")
	require.NoError(t, err)
	var vectors []vector
	require.NoError(t, json.Unmarshal(encoded, &vectors))
	return vectors
}

func readRequest(raw string) (*http.Request, []byte, error) {
	r, err := http.ReadRequest(bufio.NewReader(strings.NewReader(raw)))
	if err != nil {
		return nil, nil, err
	}
	body, err := io.ReadAll(r.Body)
	return r, body, err
}

// read returns the request of a vector, its body, and the time at which it was signed.
func (v vector) read(t testing.TB) (*http.Request, []byte, time.Time) {
	t.Helper()
	r, body, err := readRequest(v.Request)
	require.NoError(t, err)
	signedAt, err := time.Parse(timeLayout, r.Header.Get("X-Amz-Date"))
	require.NoError(t, err)
	return r, body, signedAt
}

func verify(r *http.Request, body []byte, secret string, now time.Time) error {
	signature, err := Parse(r, now)
	if err != nil {
		return err
	}
	return signature.Verify(signature.DeriveKey(secret), r, body)
}

// wantError fails the test unless err has a type, and is free of credentials.
func wantError(t *testing.T, err error, errorType string) {
	t.Helper()
	var typed *Error
	require.ErrorAs(t, err, &typed)
	require.Equal(t, errorType, typed.Type)
	assert.NotContains(t, typed.Message, accessKey)
	assert.NotContains(t, typed.Message, secretKey)
}

func TestSignaturesOfBotocore(t *testing.T) {
	for _, v := range loadVectors(t) {
		t.Run(v.Name, func(t *testing.T) {
			r, body, now := v.read(t)
			signature, err := Parse(r, now)
			require.NoError(t, err)
			require.Equal(t, accessKey, signature.AccessKey)
			r.Header.Set("X-Forwarded-For", "192.0.2.1") // a proxy may add headers
			assert.NoError(t, verify(r, body, secretKey, now))
			wantError(t, verify(r, body, accessKey, now), Invalid)
			wantError(t, verify(r, append(body, ' '), secretKey, now), Invalid)
		})
	}
}

func TestSignatureExpires(t *testing.T) {
	r, body, signedAt := loadVectors(t)[0].read(t)
	for _, skew := range []time.Duration{MaxSkew, -MaxSkew} {
		assert.NoError(t, verify(r, body, secretKey, signedAt.Add(skew)), "after %v", skew)
	}
	for _, skew := range []time.Duration{MaxSkew + time.Second, -MaxSkew - time.Second, 24 * time.Hour} {
		_, err := Parse(r, signedAt.Add(skew))
		wantError(t, err, Invalid)
	}
}

func TestAlteredRequestsAreRejected(t *testing.T) {
	original := loadVectors(t)[0]
	_, _, now := original.read(t)
	timestamp := now.Format(timeLayout)
	for _, test := range []struct{ name, old, new, errorType string }{
		{"operation", ".GetItem", ".DeleteItem", Invalid},
		{"second operation", "\r\n\r\n", "\r\nX-Amz-Target: DynamoDB_20120810.Scan\r\n\r\n", Invalid},
		{"body", "music", "mosaic", Invalid},
		{"host", "localhost:7070", "localhost:7080", Invalid},
		{"method", "POST", "PUT", Invalid},
		{"time", timestamp, now.Add(time.Second).Format(timeLayout), Invalid},
		{"region", "us-east-1", "us-east-2", Invalid},
		{"service", "/dynamodb/", "/s3/", Invalid},
		{"date of the key", "/" + timestamp[:dateLength] + "/", "/20000101/", Invalid},
		{"path", "POST / ", "POST /x ", Incomplete},
		{"query", "POST / ", "POST /?x=1 ", Incomplete},
		{"algorithm", algorithm, "AWS4-ECDSA-P256-SHA256", Incomplete},
		{"no header", "Authorization:", "X-Other:", Incomplete},
		{"two headers", "\r\n\r\n", "\r\nAuthorization: x\r\n\r\n", Incomplete},
		{"no time", "X-Amz-Date:", "X-Other:", Incomplete},
		{"short scope", "/us-east-1", "", Incomplete},
		{"long scope", "us-east-1", strings.Repeat("x", maxCredential), Incomplete},
		{"unsigned operation", ";x-amz-target", "", Incomplete},
		{"unsigned host", ";host", "", Incomplete},
		{"header signed twice", "content-type;", "content-type;content-type;", Incomplete},
		{"header signed in two cases", "SignedHeaders=", "SignedHeaders=Content-Type;", Incomplete},
		{"long signature", "Signature=", "Signature=00", Incomplete},
		{"two signatures", "Signature=", "Signature=00,Signature=", Incomplete},
	} {
		t.Run(test.name, func(t *testing.T) {
			r, body, err := readRequest(strings.Replace(original.Request, test.old, test.new, 1))
			require.NoError(t, err)
			wantError(t, verify(r, body, secretKey, now), test.errorType)
		})
	}
}

// Without the secret key, nobody can make a valid request that means something new.
func FuzzVerify(f *testing.F) {
	meaning := func(r *http.Request, body []byte) [4]string {
		return [4]string{r.Method, r.Host, strings.Join(r.Header["X-Amz-Target"], ","), string(body)}
	}
	signed := map[[4]string]bool{}
	var now time.Time
	for _, v := range loadVectors(f) {
		r, body, signedAt := v.read(f)
		signed[meaning(r, body)] = true
		now = signedAt
		f.Add(v.Request)
	}

	f.Fuzz(func(t *testing.T, raw string) {
		r, body, err := readRequest(raw)
		if err != nil {
			return
		}
		err = verify(r, body, secretKey, now)
		if err == nil && !signed[meaning(r, body)] {
			t.Error("the request is accepted, but was never signed")
		}
		if err != nil && strings.Contains(err.Error(), accessKey) {
			t.Errorf("the error contains the access key: %v", err)
		}
	})
}

func BenchmarkVerify(b *testing.B) {
	r, body, now := loadVectors(b)[0].read(b)
	signature, err := Parse(r, now)
	if err != nil {
		b.Fatal(err)
	}
	key := signature.DeriveKey(secretKey)
	b.ReportAllocs()
	for b.Loop() {
		signature, err := Parse(r, now)
		if err == nil {
			err = signature.Verify(key, r, body)
		}
		if err != nil {
			b.Fatal(err)
		}
	}
}
