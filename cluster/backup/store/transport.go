package store

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"path"
	"strings"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/signer"
)

// stallTimeout is how long a request may go without sending or receiving a byte. There is no limit
// on its total time, so that large files get through slow links.
const stallTimeout = 30 * time.Second

var errStalled = fmt.Errorf("the connection stalled for %v", stallTimeout)

// stallGuard cancels requests that make no progress for stallTimeout.
type stallGuard struct {
	next http.RoundTripper
}

// RoundTrip sends a request, and watches it until the body of its response is closed.
func (g stallGuard) RoundTrip(request *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancelCause(request.Context())
	timer := time.AfterFunc(stallTimeout, func() { cancel(errStalled) })
	release := func() {
		timer.Stop()
		cancel(nil)
	}
	request = request.WithContext(ctx)
	if request.Body != nil && request.Body != http.NoBody {
		request.Body = &stallGuardedBody{body: request.Body, timer: timer}
	}
	response, err := g.next.RoundTrip(request)
	if err != nil {
		release()
		return nil, err
	}
	timer.Reset(stallTimeout)
	response.Body = &stallGuardedBody{body: response.Body, timer: timer, onClose: release}
	return response, nil
}

// stallGuardedBody restarts the timer of a stallGuard whenever bytes pass.
type stallGuardedBody struct {
	body    io.ReadCloser
	timer   *time.Timer
	onClose func() // may be nil
}

func (w *stallGuardedBody) Read(p []byte) (int, error) {
	n, err := w.body.Read(p)
	if n > 0 {
		w.timer.Reset(stallTimeout)
	}
	return n, err
}

func (w *stallGuardedBody) Close() error {
	err := w.body.Close()
	if w.onClose != nil {
		w.onClose()
	}
	return err
}

// pathPrefixer supports endpoints with a path, which the S3 library does not. It puts the path in
// front of each request and signs that again: like the AWS SDKs, it signs the path that is sent.
type pathPrefixer struct {
	next        http.RoundTripper
	endpoint    *url.URL
	credentials *credentials.Credentials
}

// RoundTrip sends a request below the path of the endpoint.
func (p *pathPrefixer) RoundTrip(request *http.Request) (*http.Response, error) {
	request = request.Clone(request.Context())
	request.URL.RawPath = p.endpoint.EscapedPath() + request.URL.EscapedPath()
	request.URL.Path = p.endpoint.Path + request.URL.Path

	// The header has the form "… Credential=KEY/DATE/REGION/s3/aws4_request, …".
	scope, _, signed := strings.Cut(request.Header.Get("Authorization"), "/s3/aws4_request")
	if !signed {
		return p.next.RoundTrip(request)
	}
	keys, err := p.credentials.GetWithContext(nil)
	if err != nil {
		if request.Body != nil {
			err = errors.Join(err, request.Body.Close())
		}
		return nil, fmt.Errorf("sign the request: %w", err)
	}
	region := path.Base(scope)
	return p.next.RoundTrip(signer.SignV4(*request, keys.AccessKeyID, keys.SecretAccessKey, keys.SessionToken, region))
}
