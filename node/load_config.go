package node

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/pelletier/go-toml/v2"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/textfile"
)

// LoadConfig builds a configuration: a flag beats the environment, the environment beats the file, and
// the file beats the default. flag and env look up a value by flag name and by variable name. file
// is the path of a TOML file, "" = none. If a key in it is unknown, the error gives its line.
func LoadConfig(file string, flag, env func(name string) (string, bool)) (Config, error) {
	c := Config{sources: map[string]string{}}
	keys, err := readConfigFile(file)
	if err != nil {
		return c, err
	}
	for _, s := range c.settings() {
		value := s.Default
		source := "default"
		where := s.Name
		if v, ok := keys[s.Name]; ok {
			value = v
			source = "file"
			where = file + ": " + s.Name
		}
		if v, ok := env(s.EnvVarName()); ok {
			value, source, where = v, "env", s.EnvVarName()
		}
		if v, ok := flag(s.Name); ok {
			value = v
			source = "flag"
			where = "--" + s.Name
		}
		c.sources[s.Name] = source
		if value == "" && source == "default" {
			continue
		}
		err := rejectLeftovers(value)
		if err == nil {
			err = s.value.set(value)
		}
		if err != nil {
			return c, fmt.Errorf("%s: %w", where, err)
		}
	}
	if err := c.validate(); err != nil {
		return c, withVariableNames(err)
	}
	return c, nil
}

// withVariableNames adds the environment variables of the flags that err mentions. Containers and
// services are configured with those.
func withVariableNames(err error) error {
	flags := regexp.MustCompile(`--[a-z-]+`).FindAllString(err.Error(), -1)
	var variables []string
	for _, s := range Settings() {
		if slices.Contains(flags, "--"+s.Name) {
			variables = append(variables, s.EnvVarName())
		}
	}
	if len(variables) == 0 {
		return err
	}
	return fmt.Errorf("%w (in the environment: %s)", err, strings.Join(variables, ", "))
}

// rejectLeftovers rejects what an environment file has left around a value: quotes that no shell has
// removed, or half of a Windows line ending. They would become part of a name or a path.
func rejectLeftovers(v string) error {
	if strings.HasSuffix(v, "\r") {
		return errors.New("the value ends with a carriage return: save the file that sets it with LF line endings, not CRLF")
	}
	if n := len(v); n > 1 && v[0] == v[n-1] && (v[0] == '"' || v[0] == '\'') {
		return errors.New("the value has quotes around it, which would count as part of it: leave them out")
	}
	return nil
}

// readConfigFile reads the TOML file into a map from setting name to text. Unknown keys are errors.
func readConfigFile(path string) (map[string]string, error) {
	if path == "" {
		return nil, nil
	}
	b, err := textfile.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("read configuration: %w", err)
	}
	var values map[string]any
	if err := toml.Unmarshal(b, &values); err != nil {
		var bad *toml.DecodeError
		if errors.As(err, &bad) {
			line, column := bad.Position()
			return nil, fmt.Errorf("%s:%d:%d: %w", path, line, column, err)
		}
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	var names []string
	for _, s := range Settings() {
		names = append(names, s.Name)
	}
	out := map[string]string{}
	for key, value := range values {
		if !slices.Contains(names, key) {
			return nil, fmt.Errorf("%s:%d: unknown key %q: use one of %s", path, lineNumberOfKey(string(b), key), key, strings.Join(names, ", "))
		}
		switch v := value.(type) {
		case []any:
			parts := make([]string, len(v))
			for i := range v {
				parts[i] = fmt.Sprint(v[i])
			}
			out[key] = strings.Join(parts, ",")
		case map[string]any:
			return nil, fmt.Errorf("%s:%d: %q is a table: settings are plain keys", path, lineNumberOfKey(string(b), key), key)
		default:
			out[key] = fmt.Sprint(v)
		}
	}
	return out, nil
}

// lineNumberOfKey returns the line on which a key is set, for messages, or 1 if it is not found.
func lineNumberOfKey(text, key string) int {
	for i, line := range strings.Split(text, "\n") {
		trimmed := strings.Trim(strings.TrimSpace(line), `[]"'`)
		if strings.HasPrefix(trimmed, key) {
			return i + 1
		}
	}
	return 1
}

// DescribeConfig lists every setting of a configuration, in the order of Settings. None is a secret.
func DescribeConfig(c Config) []api.ConfigValue {
	var out []api.ConfigValue
	for _, s := range c.settings() {
		out = append(out, api.ConfigValue{Name: s.Name, Value: s.value.get(), Source: c.sources[s.Name]})
	}
	return out
}
