package cli

import (
	"fmt"
	"runtime"
	"runtime/debug"
	"strings"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/node"
)

const versionHelp = `Print the version of this program.`

const versionExamples = `  rondo version -o json`

func newVersionCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "version",
		Short:   "Print version information",
		Long:    versionHelp,
		Example: versionExamples,
		Args:    cobra.NoArgs,
	}
	s.AddOutputFlag(cmd.Flags(), "table", "json")

	cmd.RunE = func(*cobra.Command, []string) error {
		info := versionInfo()
		return s.PrintResult(info, versionText(info))
	}
	return cmd
}

// versionText returns the output of "rondo version" and "rondo --version".
func versionText(info map[string]string) string {
	text := "rondo " + info["version"] + "\n"
	if info["revision"] != "" {
		text += "commit " + info["revision"] + " " + info["time"] + "\n"
	}
	return text + fmt.Sprintf("%s, %s, HTTP API %s\n", info["go"], info["platform"], info["api"])
}

// versionInfo describes this build. The keys are the fields of the JSON output.
func versionInfo() map[string]string {
	info := map[string]string{
		"version":  node.Version(),
		"go":       runtime.Version(),
		"platform": runtime.GOOS + "/" + runtime.GOARCH,
		"api":      "v1",
	}
	build, ok := debug.ReadBuildInfo()
	if !ok {
		return info
	}
	info["module"] = build.Main.Path + " " + build.Main.Version
	for _, setting := range build.Settings {
		if name, ok := strings.CutPrefix(setting.Key, "vcs."); ok { // revision, time and modified
			info[name] = setting.Value
		}
	}
	return info
}
