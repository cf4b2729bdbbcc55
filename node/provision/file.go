package provision

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/kv"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/quorum/request"
)

// Spec holds validated buckets and users. It is immutable, and its zero value declares nothing.
type Spec struct {
	buckets map[string]request.Bucket
	users   auth.List
}

// HasUsers reports whether any user is declared.
func (s *Spec) HasUsers() bool { return len(s.users.Users()) > 0 }

// Load reads a provisioning file, the password files that it names, and the password of the user admin.
// Either path may be "". Errors name the setting and the line, and contain no password.
func Load(file, adminPasswordFile string) (Spec, error) {
	var spec Spec
	if adminPasswordFile != "" {
		if err := spec.addUser(auth.AdminName, []auth.Grant{{Action: auth.Admin}}, adminPasswordFile); err != nil {
			return Spec{}, fmt.Errorf("--admin-password-file: %w", err)
		}
	}
	if file != "" {
		spec.buckets = map[string]request.Bucket{}
		p := parser{path: file, spec: &spec}
		if err := p.parseFile(); err != nil {
			return Spec{}, fmt.Errorf("--provision-file: %w", err)
		}
	}
	return spec, nil
}

func (s *Spec) addUser(name string, grants []auth.Grant, passwordFile string) error {
	content, err := os.ReadFile(passwordFile)
	if err != nil {
		return fmt.Errorf("read the password of user %s: %w", name, err)
	}
	user, err := auth.User{Name: name}.WithPassword(strings.TrimSpace(string(content)))
	if err != nil {
		return fmt.Errorf("%s: %w", passwordFile, err)
	}
	users, err := s.users.With(user.WithGrants(grants, time.Time{}))
	if err != nil {
		return err
	}
	s.users = *users
	return nil
}

// parser adds the contents of one file to a Spec.
type parser struct {
	path string
	spec *Spec
}

func (p *parser) errorAt(node *yaml.Node, format string, args ...any) error {
	return fmt.Errorf("%s:%d: %s", p.path, node.Line, fmt.Sprintf(format, args...))
}

func (p *parser) parseFile() error {
	content, err := os.ReadFile(p.path)
	if err != nil {
		return err
	}
	decoder := yaml.NewDecoder(bytes.NewReader(content))
	for {
		var document yaml.Node
		err := decoder.Decode(&document)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("%s: %w", p.path, err)
		}
		if err := p.forEachField(document.Content[0], p.parseSection); err != nil {
			return err
		}
	}
}

// forEachField calls visit for each field of a mapping, which may be null.
func (p *parser) forEachField(mapping *yaml.Node, visit func(key, value *yaml.Node) error) error {
	if mapping.Tag == "!!null" {
		return nil
	}
	if mapping.Kind != yaml.MappingNode {
		return p.errorAt(mapping, `expected fields of the form "name: value"`)
	}
	seen := map[string]bool{}
	for i := 0; i < len(mapping.Content); i += 2 {
		key := resolveAlias(mapping.Content[i])
		if seen[key.Value] {
			return p.errorAt(key, "%q is given twice", key.Value)
		}
		seen[key.Value] = true
		if err := visit(key, resolveAlias(mapping.Content[i+1])); err != nil {
			return err
		}
	}
	return nil
}

func resolveAlias(node *yaml.Node) *yaml.Node {
	if node.Kind == yaml.AliasNode {
		return node.Alias
	}
	return node
}

func (p *parser) parseSection(key, value *yaml.Node) error {
	switch key.Value {
	case "buckets":
		return p.forEachField(value, p.parseBucket)
	case "users":
		return p.forEachField(value, p.parseUser)
	}
	return p.errorAt(key, "unknown section %q: use buckets or users", key.Value)
}

func (p *parser) parseBucket(name, definition *yaml.Node) error {
	if err := call.CheckBucketName(name.Value); err != nil {
		return p.errorAt(name, "%s", problem.Detail(err))
	}
	if strings.HasSuffix(name.Value, api.RecoveredSuffix) {
		return p.errorAt(name, "a bucket of recovered writes cannot be provisioned: use another name")
	}
	if _, exists := p.spec.buckets[name.Value]; exists {
		return p.errorAt(name, "bucket %s is given twice", name.Value)
	}

	var keys []*yaml.Node
	fields := map[string]any{}
	err := p.forEachField(definition, func(key, value *yaml.Node) error {
		if key.Value == "table" {
			return p.errorAt(key, "a DynamoDB table cannot be provisioned: use CreateTable")
		}
		var decoded any
		if err := value.Decode(&decoded); err != nil {
			return p.errorAt(key, "%v", err)
		}
		keys = append(keys, key)
		fields[key.Value] = decoded
		return nil
	})
	if err != nil {
		return err
	}

	settings, err := parseSettings(fields)
	if err == nil {
		p.spec.buckets[name.Value] = settings
		return nil
	}
	// Blame the field that causes the same error on its own. Otherwise the combination is invalid.
	culprit := name
	for _, key := range keys {
		_, fieldErr := parseSettings(map[string]any{key.Value: fields[key.Value]})
		if fieldErr != nil && fieldErr.Error() == err.Error() {
			culprit = key
		}
	}
	return p.errorAt(culprit, "bucket %s: %s", name.Value, problem.Detail(err))
}

// parseSettings accepts exactly the settings that the HTTP API does.
func parseSettings(fields map[string]any) (request.Bucket, error) {
	body, err := json.Marshal(fields)
	if err != nil {
		return request.Bucket{}, err
	}
	settings, err := kv.ParseSettings(body)
	if err != nil {
		return request.Bucket{}, err
	}
	return settings, settings.Check()
}

func (p *parser) parseUser(name, definition *yaml.Node) error {
	if err := auth.CheckNewUserName(name.Value); err != nil {
		return p.errorAt(name, "%v", err)
	}
	if _, exists := p.spec.users.User(name.Value); exists {
		return p.errorAt(name, "user %s is already declared, earlier in this file or by --admin-password-file", name.Value)
	}

	var grants []auth.Grant
	var passwordFile string
	err := p.forEachField(definition, func(key, value *yaml.Node) (err error) {
		switch key.Value {
		case "grants":
			grants, err = p.parseGrants(value)
			return err
		case "password_file":
			passwordFile = value.Value
			return nil
		}
		return p.errorAt(key, "unknown field %q: a user has grants and password_file", key.Value)
	})
	if err != nil {
		return err
	}
	if passwordFile == "" || len(grants) == 0 {
		return p.errorAt(name, "user %s needs a password_file, and grants such as [write carts]", name.Value)
	}

	if !filepath.IsAbs(passwordFile) {
		passwordFile = filepath.Join(filepath.Dir(p.path), passwordFile)
	}
	if err := p.spec.addUser(name.Value, grants, passwordFile); err != nil {
		return p.errorAt(name, "%v", err)
	}
	return nil
}

func (p *parser) parseGrants(list *yaml.Node) ([]auth.Grant, error) {
	if list.Kind != yaml.SequenceNode {
		return nil, p.errorAt(list, "grants must be a list, such as [write carts, read prices]")
	}
	var grants []auth.Grant
	for _, item := range list.Content {
		grant, err := auth.ParseGrant(resolveAlias(item).Value)
		if err != nil {
			return nil, p.errorAt(item, "%v", err)
		}
		grants = append(grants, grant)
	}
	return grants, nil
}
