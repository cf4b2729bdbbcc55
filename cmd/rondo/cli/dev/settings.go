package dev

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/pflag"

	"github.com/rondodb/rondo/cmd/rondo/cli/serve"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/node"
)

// reservedSettings are the node settings that "rondo dev" must choose itself, each with the reason.
var reservedSettings = map[string]string{
	"data":        "rondo dev gives each node its own directory; use --data for their parent",
	"name":        "rondo dev names the nodes n1, n2 and so on",
	"cluster":     `rondo dev names the cluster "dev"`,
	"http":        addressesAdvice,
	"peer":        addressesAdvice,
	"gossip":      addressesAdvice,
	"advertise":   addressesAdvice,
	"join":        membersAdvice,
	"founders":    membersAdvice,
	"region":      "rondo dev assigns the regions; use --regions",
	"secret-file": "rondo dev creates its own secret; use --secure",
	"insecure":    "rondo dev decides who may connect; use --secure and --expose",
	"http-cert":   certificateAdvice,
	"http-key":    certificateAdvice,
	"drain-delay": "rondo dev stops its nodes without a delay",
}

const (
	addressesAdvice   = "rondo dev chooses the addresses; use --port and --expose"
	membersAdvice     = "rondo dev forms a cluster of its own; use --nodes"
	certificateAdvice = "rondo dev derives the certificates from its own secret; use --secure"
)

// imageVariables are the reserved settings that the container image defines for "rondo serve".
var imageVariables = map[string]string{
	"RONDO_DATA":   "/data",
	"RONDO_HTTP":   "0.0.0.0:7070",
	"RONDO_PEER":   "0.0.0.0:7071",
	"RONDO_GOSSIP": "0.0.0.0:7072",
}

// isImageDefault reports whether a variable comes from the container image, and not from the user.
func isImageDefault(name, value string) bool {
	_, isInImage := os.LookupEnv(serve.DevExposeVariable) // even if the user has emptied it
	return isInImage && imageVariables[name] == value
}

// addSettingFlags adds a flag for each node setting. They are hidden, because they would bury the
// command's own flags, and "rondo serve --help" lists them.
func addSettingFlags(flags *pflag.FlagSet) {
	for _, setting := range node.Settings() {
		advice, isReserved := reservedSettings[setting.Name]
		switch {
		case setting.Name == "data":
			// The command has its own flag of that name.
		case isReserved:
			shell.AddRefusedFlag(flags, setting.Name, !setting.IsBool(), errors.New(advice))
		default:
			serve.AddSettingFlag(flags, setting).Hidden = true
		}
	}
}

// readSettings sets o.settings from the environment and the flags. It fails if a setting is misspelled,
// reserved or invalid.
func (o *options) readSettings(s *shell.Session, flags *pflag.FlagSet) error {
	if err := checkVariableNames(s); err != nil {
		return err
	}

	o.settings = map[string]string{}
	givenFlags := map[string]string{}
	for _, setting := range node.Settings() {
		variable := setting.EnvVarName()
		value, isSet := s.Env(variable)
		advice, isReserved := reservedSettings[setting.Name]
		switch {
		case isReserved && isSet && !isImageDefault(variable, value):
			return fmt.Errorf("unset %s: %s", variable, advice)
		case isReserved:
		case flags.Changed(setting.Name):
			value = flags.Lookup(setting.Name).Value.String()
			givenFlags[setting.Name] = value
			o.settings[variable] = value
		case isSet:
			o.settings[variable] = value
		}
	}

	if o.verbose {
		if flags.Changed("log-level") {
			return errors.New("--verbose means --log-level info: use only one of them")
		}
		o.settings["RONDO_LOG_LEVEL"] = "info"
	}
	return o.validateSettings(givenFlags)
}

// checkVariableNames rejects the variables that are close to known ones. It only warns about the other
// unknown ones, which may belong to another program.
func checkVariableNames(s *shell.Session) error {
	if len(s.MisspelledVariables) > 0 {
		return fmt.Errorf("correct or unset %s", strings.Join(s.MisspelledVariables, ", "))
	}
	if _, isSet := s.Env("RONDO_CONFIG"); isSet {
		return errors.New("unset RONDO_CONFIG: rondo dev reads no configuration file; use flags or variables")
	}
	if unknown := serve.MisspelledVariables(os.Environ(), math.MaxInt); len(unknown) > 0 {
		s.Logf("%s: %s", shell.UnknownVariablesWarning, strings.Join(unknown, ", "))
	}
	return nil
}

// validateSettings checks o.settings as a node would. givenFlags are those that came from flags, by
// name, so that an error names what the user has typed.
func (o *options) validateSettings(givenFlags map[string]string) error {
	variables, err := o.nodeVariables()
	if err != nil {
		return err
	}
	config, err := node.LoadConfig("", lookupIn(givenFlags), lookupIn(variables))
	if err != nil {
		return err
	}
	// Without a secret, this command has no credentials for its own requests.
	restrictsAccess := config.Anonymous != "auto" && config.Anonymous != "admin"
	if restrictsAccess && !o.secure {
		return fmt.Errorf("--anonymous %s (RONDO_ANONYMOUS) needs authentication: add --secure", config.Anonymous)
	}
	return config.CheckProvisioning()
}

func lookupIn(values map[string]string) func(name string) (string, bool) {
	return func(name string) (string, bool) {
		value, isSet := values[name]
		return value, isSet
	}
}

// nodeVariables returns the environment variables of every node: o.settings, and the defaults of this
// command.
func (o *options) nodeVariables() (map[string]string, error) {
	// A location belongs to one cluster. In the data directory, it lasts exactly as long as that cluster.
	backups, err := filepath.Abs(filepath.Join(o.data, "backups"))
	if err != nil {
		return nil, fmt.Errorf("find the backup location: %w", err)
	}
	variables := map[string]string{
		"RONDO_BACKUP_TO": backups,
		"RONDO_CACHE":     "32MiB",
		"RONDO_LOG_LEVEL": "warn",
		"RONDO_MEMORY":    "1GiB",
	}
	maps.Copy(variables, o.settings)
	if o.expose {
		// The playground proxies from loopback. Without this, its remote clients could read profiles.
		const proxies = "RONDO_TRUSTED_PROXIES"
		variables[proxies] = strings.TrimPrefix(variables[proxies]+",127.0.0.1", ",")
	}
	return variables, nil
}
