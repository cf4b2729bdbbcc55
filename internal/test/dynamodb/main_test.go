// Package dynamodb tests DynamoDB's API on real nodes, with real clients: the AWS SDK for Go, the
// object mapper guregu/dynamo, boto3 and the AWS CLI. It is a module of its own, so that building
// Rondo does not need the SDK. "make dynamodb" runs it.
//
// Files:
//
//	main_test.go     clusters, clients and child processes
//	clients_test.go  the test suites of guregu/dynamo and of testdata/test_boto3.py
//	users_test.go    signatures, grants and revocation
//	docs_test.go     the guide and the table of operations
//	faults_test.go   killed nodes, and backup and restore
package dynamodb

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
	"github.com/aws/smithy-go"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/inspect"
	"github.com/rondodb/rondo/internal/test/poll"
)

const (
	// moduleDir is this directory. The tests run in the root of the repository.
	moduleDir = "internal/test/dynamodb"

	// Debian's packages serve only these two. Others of the same name may come first in PATH.
	debianPython = "/usr/bin/python3"
	debianAWS    = "/usr/bin/aws"

	// patience bounds every wait. It is generous, because the tests share the processors.
	patience = 2 * time.Minute
)

// binary is the rondo program under test.
var binary string

func TestMain(m *testing.M) {
	// Build the program in its own module, with its own versions of all libraries.
	if err := os.Chdir("../../.."); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	os.Exit(proc.WithBinary(func(path string) int {
		binary = path
		return m.Run()
	}))
}

// check ends the test if err is not nil.
func check(t *testing.T, err error) {
	t.Helper()
	require.NoError(t, err)
}

// eventually polls until attempt returns nil.
func eventually(t *testing.T, attempt func() error) {
	t.Helper()
	poll.Until(t, "a successful attempt", patience, 50*time.Millisecond, func() error {
		err := attempt()
		if t.Failed() {
			require.NoError(t, err, "not retried, because the test has already failed")
		}
		return err
	})
}

// cluster is three running nodes. They are killed when the test ends, and their logs are searched for
// passwords, access keys and values.
type cluster struct {
	nodes  []*proc.Process
	admin  *client.Client // of the first node
	tls    *tls.Config    // nil unless the cluster is secured
	caFile string         // "" unless the cluster is secured
}

// startCluster starts a cluster on which every client may do everything.
func startCluster(t *testing.T) *cluster {
	t.Helper()
	return startNodes(t, describeNodes(t))
}

// startSecuredCluster starts a cluster that requires TLS and signatures.
func startSecuredCluster(t *testing.T) *cluster {
	t.Helper()
	nodes := describeNodes(t)
	secretFile := filepath.Join(t.TempDir(), "secret")
	check(t, proc.Secure(nodes, secretFile))
	c := startNodes(t, nodes)

	c.caFile = filepath.Join(t.TempDir(), "ca.pem")
	certificate := run(t, "", nil, binary, "ca", "--secret-file", secretFile)
	check(t, os.WriteFile(c.caFile, []byte(certificate), 0o600))
	return c
}

func describeNodes(t *testing.T) []*proc.Process {
	t.Helper()
	nodes, err := proc.Loopback(binary, t.TempDir(), "dynamodb", 3)
	check(t, err)
	for _, node := range nodes {
		node.Args = []string{"--cache", "16MiB"}
		node.Env = []string{"GOMAXPROCS=1"} // many processes share the processors
	}
	return nodes
}

func startNodes(t *testing.T, nodes []*proc.Process) *cluster {
	t.Helper()
	t.Cleanup(func() { inspect.End(t, nodes...) })
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	check(t, proc.StartAll(ctx, nodes))

	config, err := nodes[0].Client()
	check(t, err)
	adminClient, err := client.New(config)
	check(t, err)
	t.Cleanup(func() { adminClient.Close() })
	return &cluster{nodes: nodes, admin: adminClient, tls: config.TLS}
}

// restart starts a node that was killed, and waits until it is ready.
func restart(t *testing.T, node *proc.Process) {
	t.Helper()
	check(t, node.Start())
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	check(t, node.WaitReady(ctx))
}

// anybody has the made-up credentials with which an SDK talks to a cluster that is not secured.
var anybody = &api.User{AccessKey: "local", Password: "local"}

func (c *cluster) addUser(t *testing.T, name string, grants ...string) *api.User {
	t.Helper()
	user, err := admin.AddUser(t.Context(), c.admin, name, api.UserChange{Grants: grants})
	check(t, err)
	return user
}

// connect returns a client of one node. Like an application, it retries what the SDK retries, but for
// longer, so that it outlasts a failover on a busy machine.
func (c *cluster) connect(t *testing.T, node int, user *api.User) *dynamodb.Client {
	transport := &http.Transport{TLSClientConfig: c.tls, MaxIdleConnsPerHost: 64}
	t.Cleanup(transport.CloseIdleConnections)
	return dynamodb.New(dynamodb.Options{
		BaseEndpoint: aws.String(c.nodes[node].URL()),
		Region:       "local",
		Credentials:  credentials.NewStaticCredentialsProvider(user.AccessKey, user.Password, ""),
		HTTPClient:   &http.Client{Transport: transport, Timeout: patience},
		Retryer: retry.NewStandard(func(options *retry.StandardOptions) {
			options.MaxAttempts = 30
			options.MaxBackoff = time.Second
		}),
	})
}

// environment returns the variables with which the AWS SDKs and the AWS CLI sign as a user.
func (c *cluster) environment(user *api.User) []string {
	variables := []string{
		"AWS_ACCESS_KEY_ID=" + user.AccessKey,
		"AWS_SECRET_ACCESS_KEY=" + user.Password,
		"AWS_DEFAULT_REGION=local",
	}
	if c.caFile != "" {
		variables = append(variables, "AWS_CA_BUNDLE="+c.caFile)
	}
	return variables
}

// run runs a program with additional variables, and returns its standard output. The program sees
// none of the developer's own AWS settings, so it can never reach a real account.
func run(t *testing.T, dir string, variables []string, name string, args ...string) string {
	t.Helper()
	inherited := slices.DeleteFunc(os.Environ(), func(variable string) bool {
		return strings.HasPrefix(variable, "AWS_") || strings.HasPrefix(variable, "RONDO_")
	})
	isolation := []string{
		"AWS_CONFIG_FILE=" + os.DevNull,
		"AWS_SHARED_CREDENTIALS_FILE=" + os.DevNull,
		"AWS_EC2_METADATA_DISABLED=true",
		"no_proxy=*",
	}
	if name == "go" {
		isolation = nil // it may need a proxy to download modules
	}

	ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir = dir
	cmd.Env = slices.Concat(inherited, isolation, variables)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	stdout, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s%s", name, err, stdout, stderr.String())
	}
	return string(stdout)
}

// requireDebianPackage ends the test unless a file of that package exists.
func requireDebianPackage(t *testing.T, name, file string) {
	t.Helper()
	if _, err := os.Stat(file); err != nil {
		effort.Missing(t, "Debian's package "+name+" is not installed")
	}
}

func requireBoto3(t *testing.T) {
	t.Helper()
	requireDebianPackage(t, "python3-boto3", "/usr/lib/python3/dist-packages/boto3")
}

// errorType returns DynamoDB's type of an error, such as "ValidationException"; "" for nil.
func errorType(err error) string {
	if err == nil {
		return ""
	}
	if apiErr, ok := errors.AsType[smithy.APIError](err); ok {
		return apiErr.ErrorCode()
	}
	return err.Error()
}

type item = map[string]types.AttributeValue

func text(value string) types.AttributeValue { return &types.AttributeValueMemberS{Value: value} }

func number(value int64) types.AttributeValue {
	return &types.AttributeValueMemberN{Value: fmt.Sprint(value)}
}

// createTable creates a table whose only key is the string "id".
func createTable(t *testing.T, db *dynamodb.Client, name string) {
	t.Helper()
	_, err := db.CreateTable(t.Context(), &dynamodb.CreateTableInput{
		TableName:            &name,
		BillingMode:          types.BillingModePayPerRequest,
		KeySchema:            []types.KeySchemaElement{{AttributeName: new("id"), KeyType: types.KeyTypeHash}},
		AttributeDefinitions: []types.AttributeDefinition{{AttributeName: new("id"), AttributeType: types.ScalarAttributeTypeS}},
	})
	check(t, err)
}
