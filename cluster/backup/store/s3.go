package store

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/s3utils"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/internal/textfile"
)

const (
	// maxAttempts is how often in a row an operation may fail without making progress.
	maxAttempts    = 6
	firstBackoff   = 500 * time.Millisecond
	longestBackoff = 8 * time.Second
	// requestsPerAttempt limits the retries of the S3 library, which do not cover response bodies.
	// It needs a second request to follow a bucket to its region.
	requestsPerAttempt = 2
)

// s3Store is a Store below a path in an S3 bucket.
type s3Store struct {
	client *minio.Client
	bucket string
	prefix string // empty, or ends with a slash

	// lookup is a minio.BucketLookupType: whether the bucket is named in the host or in the path.
	lookup atomic.Int32
}

// openS3 reads its settings from the same places as the AWS CLI: the AWS_* variables and, for
// credentials, also ~/.aws/credentials or the instance role.
func openS3(bucket, path string, env func(string) (string, bool)) (Store, error) {
	variable := func(name string) string {
		value, _ := env(name)
		return value
	}
	endpoint, err := parseEndpoint(cmp.Or(variable("AWS_ENDPOINT_URL_S3"), variable("AWS_ENDPOINT_URL"), "s3.amazonaws.com"))
	if err != nil {
		return nil, err
	}
	transport, err := newTransport(variable("AWS_CA_BUNDLE"))
	if err != nil {
		return nil, err
	}
	region := cmp.Or(variable("AWS_REGION"), variable("AWS_DEFAULT_REGION"))
	lookup, isKnown := addressingStyles[cmp.Or(variable("AWS_S3_ADDRESSING_STYLE"), "auto")]
	if !isKnown {
		return nil, errors.New("AWS_S3_ADDRESSING_STYLE is not valid: use auto, path or virtual")
	}
	return newS3(endpoint, region, bucket, path, transport, lookup)
}

// addressingStyles has the values of the AWS CLI's setting s3.addressing_style.
var addressingStyles = map[string]minio.BucketLookupType{
	"auto":    minio.BucketLookupAuto, // the path, except at AWS, Google and Alibaba
	"path":    minio.BucketLookupPath,
	"virtual": minio.BucketLookupDNS,
}

// parseEndpoint reads the address of an S3 server. The scheme defaults to https.
func parseEndpoint(address string) (*url.URL, error) {
	if !strings.Contains(address, "://") {
		address = "https://" + address
	}
	// The error does not quote the address, which may contain a password.
	errForm := errors.New("AWS_ENDPOINT_URL is not valid: use https://host[:port][/path], without credentials or a query")
	u, err := url.Parse(strings.TrimRight(address, "/"))
	if err != nil {
		return nil, errForm
	}
	isHTTP := u.Scheme == "http" || u.Scheme == "https"
	hasExtras := u.User != nil || u.RawQuery != "" || u.Fragment != ""
	if !isHTTP || u.Host == "" || hasExtras {
		return nil, errForm
	}
	return u, nil
}

// newTransport returns a transport that trusts only the CA certificates in the file caBundle, or
// the system's if that is "".
func newTransport(caBundle string) (*http.Transport, error) {
	transport, err := minio.DefaultTransport(true)
	if err != nil {
		return nil, fmt.Errorf("set up S3 client: %w", err)
	}
	if caBundle == "" {
		return transport, nil
	}
	pem, err := textfile.ReadFile(caBundle)
	if err != nil {
		return nil, fmt.Errorf("AWS_CA_BUNDLE: %w", err)
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(pem) {
		return nil, fmt.Errorf("AWS_CA_BUNDLE: %s contains no certificate in PEM format", caBundle)
	}
	transport.TLSClientConfig.RootCAs = roots
	return transport, nil
}

// NewS3 returns the store below a path in a bucket, which it reaches through transport. It takes only the
// credentials from the environment.
func NewS3(endpoint *url.URL, region, bucket, path string, transport http.RoundTripper) (Store, error) {
	return newS3(endpoint, region, bucket, path, transport, minio.BucketLookupAuto)
}

func newS3(endpoint *url.URL, region, bucket, path string, transport http.RoundTripper, lookup minio.BucketLookupType) (Store, error) {
	if err := s3utils.CheckValidBucketName(bucket); err != nil {
		return nil, fmt.Errorf("s3://%s: %w", bucket, err)
	}
	if path != "" {
		path += "/"
	}
	s := &s3Store{bucket: bucket, prefix: path}
	if endpoint.Path != "" && lookup == minio.BucketLookupAuto {
		lookup = minio.BucketLookupPath
	}
	s.lookup.Store(int32(lookup))
	options := &minio.Options{
		Creds:      newCredentials(transport),
		Secure:     endpoint.Scheme == "https",
		Region:     region,
		Transport:  responseGuard{stallGuard{transport}},
		MaxRetries: requestsPerAttempt,
		BucketLookupViaURL: func(url.URL, string) minio.BucketLookupType {
			return minio.BucketLookupType(s.lookup.Load())
		},
	}
	if endpoint.Path != "" {
		options.Transport = &pathPrefixer{
			next:        options.Transport,
			endpoint:    endpoint,
			credentials: options.Creds,
		}
	}
	client, err := minio.New(endpoint.Host, options)
	if err != nil {
		return nil, fmt.Errorf("S3 at %s: %w", endpoint, err)
	}
	s.client = client
	return s, nil
}

// Put writes an object.
func (s *s3Store) Put(ctx context.Context, name string, data []byte) error {
	options := minio.PutObjectOptions{
		DisableMultipart: true,
		// Buckets with Object Lock refuse uploads without a checksum. Content-MD5 is the one that
		// all servers know.
		SendContentMd5: true,
		// The signature covers the checksum. A body that is signed chunk by chunk could not be
		// signed again by pathPrefixer.
		DisableContentSha256: true,
	}
	err := s.retry(ctx, func() (bool, error) {
		_, err := s.client.PutObject(ctx, s.bucket, s.prefix+name, bytes.NewReader(data), int64(len(data)), options)
		return false, err
	})
	return s.wrapError("write", name, err)
}

// Get reads an object, and resumes an interrupted download where it stopped. That cannot mix two
// versions of an object unnoticed, because the few files that are overwritten are checked when read.
func (s *s3Store) Get(ctx context.Context, name string) ([]byte, error) {
	var received bytes.Buffer
	furthest := 0
	err := s.retry(ctx, func() (bool, error) {
		err := s.downloadRemainder(ctx, name, &received)
		progressed := received.Len() > furthest
		furthest = max(furthest, received.Len())
		return progressed, err
	})
	// The second code is for an object that a lifecycle rule has archived.
	if code := minio.ToErrorResponse(err).Code; code == minio.AccessDenied || code == "InvalidObjectState" {
		err = fmt.Errorf("%w: %w", ErrUnreadable, err)
	}
	if err != nil {
		return nil, s.wrapError("read", name, err)
	}
	return received.Bytes(), nil
}

// downloadRemainder appends the rest of an object to the part that was received before.
func (s *s3Store) downloadRemainder(ctx context.Context, name string, received *bytes.Buffer) error {
	var options minio.GetObjectOptions
	if received.Len() > 0 {
		if err := options.SetRange(int64(received.Len()), 0); err != nil {
			return err
		}
	}
	before := received.Len()
	body, info, header, err := minio.Core{Client: s.client}.GetObject(ctx, s.bucket, s.prefix+name, options)
	if minio.ToErrorResponse(err).StatusCode == http.StatusRequestedRangeNotSatisfiable && received.Len() > 0 {
		return nil // the connection broke after the last byte
	}
	if err != nil {
		return err
	}
	if header.Get("Content-Range") == "" {
		received.Reset() // the server sends the whole object
	}
	_, err = received.ReadFrom(body)
	err = errors.Join(err, body.Close())
	if err != nil || info.Size >= 0 || received.Len() == before {
		return err
	}
	// Without a Content-Length, only another request tells whether a proxy has cut the body off.
	if received.Len() < before {
		return io.ErrUnexpectedEOF
	}
	return s.downloadRemainder(ctx, name, received)
}

// List returns the objects in a directory, and resumes an interrupted listing where it stopped.
func (s *s3Store) List(ctx context.Context, dir string) ([]File, error) {
	var files []File
	options := minio.ListObjectsOptions{Prefix: s.prefix + dir + "/"}
	err := s.retry(ctx, func() (bool, error) {
		progressed := false
		for object := range s.client.ListObjectsIter(ctx, s.bucket, options) {
			if object.Err != nil {
				return progressed, object.Err
			}
			if strings.HasSuffix(object.Key, "/") {
				continue // a subdirectory
			}
			files = append(files, File{strings.TrimPrefix(object.Key, s.prefix), object.Size, object.LastModified})
			progressed = progressed || object.Key > options.StartAfter
			options.StartAfter = max(options.StartAfter, object.Key)
		}
		return progressed, ctx.Err() // a canceled listing ends early without an error
	})
	if err != nil {
		return nil, s.wrapError("list", dir, err)
	}
	return files, nil
}

// Remove removes an object.
func (s *s3Store) Remove(ctx context.Context, name string) error {
	err := s.retry(ctx, func() (bool, error) {
		return false, s.client.RemoveObject(ctx, s.bucket, s.prefix+name, minio.RemoveObjectOptions{})
	})
	err = s.wrapError("remove", name, err)
	if errors.Is(err, ErrNotFound) {
		return nil // AWS reports success for a missing object, but Google Cloud Storage and others do not
	}
	return err
}

// needsVirtualHost matches the errors with which services refuse a bucket's name in the path. They have
// no common code.
var needsVirtualHost = regexp.MustCompile(`(?i)virtual.?host|path.?style|InvalidPathAccess|SecondLevelDomain`)

// retry repeats an operation until it succeeds, fails permanently, or has failed maxAttempts times
// in a row without progress.
func (s *s3Store) retry(ctx context.Context, attempt func() (progressed bool, err error)) error {
	policy := pacing.Retry{
		Attempts:    maxAttempts,
		Backoff:     pacing.Backoff{Initial: firstBackoff, Max: longestBackoff, Jitter: true},
		IsTemporary: isTransient,
	}
	err := policy.Do(ctx, attempt)
	if response := minio.ToErrorResponse(err); needsVirtualHost.MatchString(response.Code + " " + response.Message) {
		s.lookup.CompareAndSwap(int32(minio.BucketLookupAuto), int32(minio.BucketLookupDNS))
		err = policy.Do(ctx, attempt)
	}
	if err != nil && ctx.Err() == nil && isTransient(err) {
		return fmt.Errorf("giving up after %d attempts: %w", maxAttempts, err)
	}
	return err
}

// isTransient reports whether another attempt may succeed.
func isTransient(err error) bool {
	if errors.As(err, new(*tls.CertificateVerificationError)) {
		return false
	}
	var response minio.ErrorResponse
	if !errors.As(err, &response) || response.StatusCode == 0 {
		return true // a network error, no credentials, or a response that is not S3's
	}
	switch response.Code {
	case "RequestTimeout", "IncompleteBody", "BadDigest", "ExpiredToken":
		return true
	}
	switch response.StatusCode {
	case http.StatusRequestTimeout, http.StatusTooManyRequests:
		return true
	}
	return response.StatusCode >= http.StatusInternalServerError
}

// credentialCodes are the errors with which S3 rejects an access key, its secret, or a session token.
var credentialCodes = []string{"InvalidAccessKeyId", "SignatureDoesNotMatch", "InvalidToken", "ExpiredToken"}

// wrapError adds the operation and the object to an error, and maps S3 errors to those of this
// package and of package fs.
func (s *s3Store) wrapError(operation, name string, err error) error {
	if err == nil {
		return nil
	}
	response, _ := errors.AsType[minio.ErrorResponse](err)
	switch {
	case response.StatusCode == http.StatusNotFound && response.Code == minio.NoSuchKey:
		err = ErrNotFound
	case response.Code == minio.NoSuchBucket:
		err = fmt.Errorf("%w: %w", ErrNoBucket, err)
	case slices.Contains(credentialCodes, response.Code):
		err = fmt.Errorf("%w: %w", ErrCredentials, err)
	case response.StatusCode == http.StatusForbidden && !errors.Is(err, ErrUnreadable):
		err = fmt.Errorf("%w: %w", fs.ErrPermission, err)
	case errors.As(err, new(x509.UnknownAuthorityError)):
		err = fmt.Errorf("%w; set AWS_CA_BUNDLE to a file with the server's CA certificate", err)
	}
	return fmt.Errorf("%s %s in s3://%s/%s: %w", operation, name, s.bucket, s.prefix, err)
}
