package cli

import (
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/cmd/rondo/cli/serve"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/node"
)

// Empty variables count as unset, surrounding white space is ignored, and quotes are rejected,
// because they would become part of names and paths.
func TestVariablesFromEnvFiles(t *testing.T) {
	show := func(vars map[string]string) (int, string) {
		var out, fault strings.Builder
		code := Main(t.Context(), []string{"config", "print"}, nil, &out, &fault,
			func(name string) (string, bool) {
				v, ok := vars[name]
				return v, ok
			})
		return code, out.String() + fault.String()
	}
	_, plain := show(nil)
	empty := map[string]string{}
	for _, s := range node.Settings() {
		empty[s.EnvVarName()] = ""
		if s.IsBool() {
			continue
		}
		for _, quote := range []string{`"`, `'`} {
			code, said := show(map[string]string{s.EnvVarName(): quote + s.Default + quote})
			assert.Equal(t, shell.ExitUsage, code, "%s in quotes: %s", s.EnvVarName(), said)
			assert.Contains(t, said, s.EnvVarName()+": ")
			assert.Contains(t, said, "quotes")
		}
	}
	_, got := show(empty)
	assert.Equal(t, plain, got, "with empty variables")
	_, want := show(map[string]string{"RONDO_CLUSTER": "shop", "RONDO_WEIGHT": "3"})
	_, got = show(map[string]string{
		"RONDO_CLUSTER": " shop\r\n", "RONDO_WEIGHT": "3\n",
	})
	assert.Equal(t, want, got, "with blanks")
}

// The variables that Kubernetes and Docker inject for a service named rondo change no setting, and
// no setting is mistaken for one of them.
func TestServiceVariablesAreIgnored(t *testing.T) {
	f := newFake(t)
	vars := map[string]string{
		"RONDO_NAME": "/web/rondo", "RONDO_PORT": "tcp://10.0.0.1:7070", "RONDO_NODE": f.url,
		"RONDO_SERVICE_HOST": "10.0.0.1",
	}
	env := func(name string) (string, bool) { v, ok := vars[name]; return v, ok }
	var out strings.Builder
	code := Main(t.Context(), []string{"config", "print"}, nil, &out, &out, env)
	assert.Equal(t, shell.ExitOK, code, "exit %d", code)
	assert.NotContains(t, out.String(), "/web/rondo", "exit %d", code)
	code = Main(t.Context(), []string{"put", "b", "k", "1"}, nil, &out, &out, env)
	assert.Equal(t, shell.ExitOK, code, "a client command: %s", &out)
	for _, s := range node.Settings() {
		if shell.IsServiceVariable(s.EnvVarName(), s.Default) {
			t.Errorf("%s looks like the variable of a service", s.EnvVarName())
		}
	}
}

// A seed address without a port is an error, instead of a node that starts and never joins.
func TestJoinNeedsAPort(t *testing.T) {
	var out strings.Builder
	args := []string{"serve", "--data", t.TempDir() + "/none", "--join", "10.0.0.1:7072,10.0.0.2"}
	code := Main(t.Context(), args, nil, &out, &out, func(string) (string, bool) { return "", false })
	assert.Equal(t, serve.ExitInvalidSetting, code)
	assert.Contains(t, out.String(), `--join "10.0.0.2" is not HOST:PORT`)
}

func TestConfigPrintReportsMisspelledVariables(t *testing.T) {
	t.Setenv("RONDO_NAM", "n1")
	_, said, _ := rondo(t, newFake(t), "", "config", "print")
	assert.Contains(t, said, "RONDO_NAM (did")
}

// Client commands warn only about near misses, because other programs may use RONDO_ variables too.
func TestClientsReportMisspelledVariables(t *testing.T) {
	t.Setenv("RONDO_PASWORD", "x")
	t.Setenv("RONDO_RELEASE", "1")
	f := newFake(t)
	var out strings.Builder
	code := Main(t.Context(), []string{"put", "b", "k", "1"}, nil, io.Discard, &out, f.env)
	assert.Equal(t, shell.ExitOK, code, "exit %d", code)
	assert.Equal(t, shell.UnknownVariablesWarning+
		": RONDO_PASWORD (did you mean RONDO_PASSWORD?)\n", out.String(), "exit %d", code)
}

// With RONDO_NODES instead of RONDO_NODE, a command for another cluster must not reach the local
// one.
func TestMisspelledNodeVariable(t *testing.T) {
	f := newFake(t)
	for _, test := range []struct {
		vars map[string]string
		want int
	}{
		{map[string]string{"RONDO_NODES": "n1,n2"}, shell.ExitUsage},
		{map[string]string{"RONDO_NODES": "n1,n2", "RONDO_NODE": f.url}, shell.ExitOK},
	} {
		var out strings.Builder
		env := func(name string) (string, bool) { v, ok := test.vars[name]; return v, ok }
		code := Main(t.Context(), []string{"put", "b", "k", "1"}, nil, &out, &out, env)
		if code != test.want {
			t.Errorf("%v: got exit %d, want %d:\n%s", test.vars, code, test.want, &out)
		}
	}
}
