package dynamodb

import (
	"path/filepath"
	"regexp"
	"testing"

	// These keep in go.mod what the programs need that the tests compile.
	_ "github.com/aws/aws-sdk-go-v2/config"
	_ "github.com/aws/aws-sdk-go-v2/feature/dynamodb/attributevalue"
	_ "github.com/guregu/dynamo/v2"
)

// Clients work over TLS and with signatures. The subtests share one cluster.
func TestSecuredCluster(t *testing.T) {
	t.Parallel()
	c := startSecuredCluster(t)
	runInParallel(t, c, map[string]func(*testing.T, *cluster){
		"guregu":     testGuregu,
		"boto3":      testBoto3,
		"guide":      testGuideWithCredentials,
		"signatures": testSignatures,
		"grants":     testGrants,
		"revocation": testRevocation,
	})
}

func runInParallel(t *testing.T, c *cluster, subtests map[string]func(*testing.T, *cluster)) {
	for name, subtest := range subtests {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			subtest(t, c)
		})
	}
}

var (
	passedTest  = regexp.MustCompile(`(?m)^--- PASS: Test`)
	skippedTest = regexp.MustCompile(`(?m)^ *--- SKIP: .*`)
)

// testGuregu runs the tests of an object mapper that was written for DynamoDB, without changes.
func testGuregu(t *testing.T, c *cluster) {
	const wantPassed = 47 // all tests of v2.6.0
	program := filepath.Join(t.TempDir(), "guregu.test")
	run(t, moduleDir, nil, "go", "test", "-c", "-vet=off", "-o", program, "github.com/guregu/dynamo/v2")

	variables := c.environment(c.addUser(t, "guregu", "admin"))
	variables = append(variables, "DYNAMO_TEST_ENDPOINT="+c.nodes[0].URL())
	output := run(t, "", variables, program, "-test.v")

	// Its tests skip themselves if they are not configured.
	if skipped := skippedTest.FindAllString(output, -1); len(skipped) > 0 {
		t.Errorf("skipped tests: got %q, want none", skipped)
	}
	if passed := len(passedTest.FindAllString(output, -1)); passed != wantPassed {
		t.Errorf("%d tests passed, want %d:\n%s", passed, wantPassed, output)
	}
}

// testBoto3 runs testdata/test_boto3.py.
func testBoto3(t *testing.T, c *cluster) {
	requireBoto3(t)
	variables := c.environment(c.addUser(t, "boto3", "admin"))
	variables = append(variables, "ENDPOINT="+c.nodes[1].URL())
	t.Log(run(t, "", variables, debianPython, moduleDir+"/testdata/test_boto3.py"))
}
