package store

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
)

// credentialsTimeout limits a request for the credentials of a role. Outside a cloud, nobody answers it.
const credentialsTimeout = 10 * time.Second

// credentialSource is a provider of credentials, with its name for messages.
type credentialSource struct {
	name     string
	provider credentials.Provider
}

// credentialChain takes credentials from the first source that has some, and then stays with it. The S3
// library's chain drops all errors, and continues anonymously. The library serializes the calls.
type credentialChain struct {
	sources []credentialSource
	client  *http.Client
}

func newCredentials(transport http.RoundTripper) *credentials.Credentials {
	return credentials.New(&credentialChain{
		sources: []credentialSource{
			{"AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY", &credentials.EnvAWS{}},
			{"AWS profile", &credentials.FileAWSCredentials{}},
			{"IAM role", &credentials.IAM{}},
		},
		client: &http.Client{Transport: transport, Timeout: credentialsTimeout},
	})
}

// RetrieveWithCredContext returns credentials, or the reason why each source has none.
func (c *credentialChain) RetrieveWithCredContext(caller *credentials.CredContext) (credentials.Value, error) {
	request := &credentials.CredContext{Client: c.client, Context: caller.Context}
	var causes []string
	for i, source := range c.sources {
		keys, err := source.provider.RetrieveWithCredContext(request)
		if err == nil && keys.AccessKeyID != "" && keys.SecretAccessKey != "" {
			c.sources = c.sources[i : i+1]
			return keys, nil
		}
		// Keep only the text, or a missing file of credentials would count as ErrNotFound.
		causes = append(causes, fmt.Sprintf("%s: %v", source.name, cmp.Or(err, errors.New("not set"))))
	}
	return credentials.Value{}, errors.New("get S3 credentials: " + strings.Join(causes, "; "))
}

// Retrieve is RetrieveWithCredContext.
func (c *credentialChain) Retrieve() (credentials.Value, error) {
	return c.RetrieveWithCredContext(&credentials.CredContext{})
}

// IsExpired reports whether credentials must be retrieved before the next request.
func (c *credentialChain) IsExpired() bool {
	return len(c.sources) > 1 || c.sources[0].provider.IsExpired()
}
