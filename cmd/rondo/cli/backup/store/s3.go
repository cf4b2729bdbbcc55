package store

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
)

// objects is a path in a bucket of S3.
type objects struct {
	client         *minio.Client
	bucket, prefix string // the prefix is empty or ends in a slash
}

// openS3 takes the credentials from where other programs do: the variables AWS_…, the file
// ~/.aws/credentials, or the machine's role.
func openS3(bucket, path string, env func(string) (string, bool)) (Store, error) {
	variable := func(names ...string) string {
		for _, name := range names {
			if v, ok := env(name); ok {
				return v
			}
		}
		return ""
	}
	region := variable("AWS_REGION", "AWS_DEFAULT_REGION")
	address := cmp.Or(variable("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"),
		"https://s3.amazonaws.com")
	host, plain := strings.CutPrefix(address, "http://")
	host = strings.TrimRight(strings.TrimPrefix(host, "https://"), "/")
	client, err := minio.New(host, &minio.Options{
		Creds: credentials.NewChainCredentials([]credentials.Provider{
			&credentials.EnvAWS{}, &credentials.FileAWSCredentials{}, &credentials.IAM{},
		}),
		Secure: !plain, Region: region,
	})
	if err != nil {
		return nil, fmt.Errorf("S3 at %s: %w", address, err)
	}
	if path != "" {
		path += "/"
	}
	return &objects{client, bucket, path}, nil
}

// Put writes an object.
func (o *objects) Put(ctx context.Context, name string, data []byte) error {
	_, err := o.client.PutObject(ctx, o.bucket, o.prefix+name, bytes.NewReader(data),
		int64(len(data)), minio.PutObjectOptions{DisableMultipart: true})
	return o.explain("write", name, err)
}

// Get reads an object.
func (o *objects) Get(ctx context.Context, name string) ([]byte, error) {
	object, err := o.client.GetObject(ctx, o.bucket, o.prefix+name, minio.GetObjectOptions{})
	if err != nil {
		return nil, o.explain("read", name, err)
	}
	b, err := io.ReadAll(object)
	return b, o.explain("read", name, errors.Join(err, object.Close()))
}

// List returns the objects of a folder.
func (o *objects) List(ctx context.Context, folder string) ([]File, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // ends the listing after an error
	var files []File
	for object := range o.client.ListObjectsIter(ctx, o.bucket, minio.ListObjectsOptions{
		Prefix: o.prefix + folder + "/", Recursive: true,
	}) {
		if object.Err != nil {
			return nil, o.explain("list", folder, object.Err)
		}
		files = append(files, File{
			strings.TrimPrefix(object.Key, o.prefix), object.Size, object.LastModified,
		})
	}
	return files, nil
}

// Remove removes an object.
func (o *objects) Remove(ctx context.Context, name string) error {
	return o.explain("remove", name,
		o.client.RemoveObject(ctx, o.bucket, o.prefix+name, minio.RemoveObjectOptions{}))
}

// explain says what failed, and marks the errors of objects that are not there.
func (o *objects) explain(what, name string, err error) error {
	if err == nil {
		return nil
	}
	var answer minio.ErrorResponse
	if errors.As(err, &answer) && answer.StatusCode == http.StatusNotFound &&
		answer.Code == minio.NoSuchKey {
		err = ErrNotFound
	}
	return fmt.Errorf("%s %s in s3://%s/%s: %w", what, name, o.bucket, o.prefix, err)
}
