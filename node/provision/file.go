package provision

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"time"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/kv"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/internal/secret"
	"github.com/rondodb/rondo/quorum/request"
)

// Spec holds the declared buckets and users. It is immutable, and its zero value declares nothing.
type Spec struct {
	buckets map[string]*request.Bucket // nil for a bucket whose entry is invalid
	users   auth.List
	invalid []error // one for each entry that is skipped

	hasFile      bool            // there is a provisioning file, which may be empty
	isBlank      bool            // it has nothing but white space
	hasAdminFile bool            // --admin-password-file declares the user admin
	mentioned    map[string]bool // all names that occur in skipped entries; each may be a user
}

// Check returns the errors of the entries that are invalid, or nil if there are none.
func (s *Spec) Check() error { return errors.Join(s.invalid...) }

// HasUsers reports whether any user is declared.
func (s *Spec) HasUsers() bool { return len(s.users.Users()) > 0 }

// Load reads a provisioning file, the password files that it names, and the password of the user admin.
// Either path may be "". Errors name the setting and the line, and contain no password.
//
// An invalid bucket or user is skipped; see Check. But Load fails for a file that cannot be split into
// entries, because it is then unknown which buckets must not get the default settings.
func Load(file, adminPasswordFile string) (Spec, error) {
	spec := Spec{hasFile: file != "", hasAdminFile: adminPasswordFile != "", mentioned: map[string]bool{}}
	if adminPasswordFile != "" {
		if err := spec.addUser(auth.AdminName, []auth.Grant{{Action: auth.Admin}}, adminPasswordFile); err != nil {
			return Spec{}, fmt.Errorf("--admin-password-file (RONDO_ADMIN_PASSWORD_FILE): %w", err)
		}
	}
	if file != "" {
		spec.buckets = map[string]*request.Bucket{}
		p := parser{path: file, spec: &spec, seenUsers: map[string]bool{}}
		if err := p.parseFile(); err != nil {
			return Spec{}, fmt.Errorf("--provision-file (RONDO_PROVISION_FILE): %w", err)
		}
		for _, name := range p.misplacedBuckets {
			if _, declared := spec.buckets[name]; !declared {
				spec.buckets[name] = nil // or the first write would create it with the default settings
			}
		}
	}
	return spec, nil
}

func (s *Spec) addUser(name string, grants []auth.Grant, passwordFile string) error {
	content, err := secret.ReadFile(passwordFile)
	if err != nil {
		// Health shows this error, so it omits the path, which may be a password in the wrong place.
		return fmt.Errorf("read the password file of user %s: %w", name, errors.Unwrap(err))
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
	path      string
	spec      *Spec
	seenUsers map[string]bool // including those that are skipped

	lastBucket       string   // the name of the preceding bucket, or ""
	misplacedBuckets []string // see findBuckets
}

// errorAt returns an error with the line of a node. Health shows it, and any text that the parser does not
// recognize may be a misplaced password, so the message must not quote such text.
func (p *parser) errorAt(node *yaml.Node, format string, args ...any) error {
	return fmt.Errorf("%s:%d: %s", p.path, node.Line, fmt.Sprintf(format, args...))
}

func (p *parser) parseFile() error {
	content, err := secret.ReadFile(p.path)
	if err != nil {
		return err
	}
	p.spec.isBlank = len(bytes.TrimSpace(content)) == 0
	if json.Valid(content) && utf8.Valid(content) { // the YAML parser reports any other encoding
		document, err := parseJSON(content)
		if err != nil {
			return fmt.Errorf("%s: %w", p.path, err)
		}
		return p.forEachField(document, p.parseSection)
	}
	decoder := yaml.NewDecoder(bytes.NewReader(content))
	for {
		var document yaml.Node
		err := decoder.Decode(&document)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil && strings.Contains(err.Error(), "unknown anchor") { // the only error that quotes the file
			return fmt.Errorf("%s: a value begins with *, but there is no YAML anchor with that name", p.path)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", p.path, err)
		}
		if err := p.forEachField(document.Content[0], p.parseSection); err != nil {
			return err
		}
	}
}

// forEachField is forEachPair for a mapping whose keys must be unique.
func (p *parser) forEachField(mapping *yaml.Node, visit func(key, value *yaml.Node) error) error {
	seen := map[string]bool{}
	return p.forEachPair(mapping, func(key, value *yaml.Node) error {
		if seen[key.Value] {
			return p.errorAt(key, "the field in column %d is given twice", key.Column)
		}
		seen[key.Value] = true
		return visit(key, value)
	})
}

// forEachEntry parses each entry of a section, and records the errors in the Spec.
func (p *parser) forEachEntry(section *yaml.Node, parse func(name, definition *yaml.Node) error) error {
	return p.forEachPair(section, func(name, definition *yaml.Node) error {
		if err := parse(name, definition); err != nil {
			p.spec.invalid = append(p.spec.invalid, err)
			p.misplacedBuckets = append(p.misplacedBuckets, findBuckets(name, definition)...)
			p.mention(name)
			p.mention(definition)
		}
		return nil
	})
}

// mention records all text in a node, so that a user who is indented wrongly does not count as deleted.
func (p *parser) mention(node *yaml.Node) {
	p.spec.mentioned[node.Value] = true
	for _, child := range node.Content {
		p.mention(child)
	}
}

// findBuckets names whatever looks like a bucket in an invalid entry, because it has only bucket settings.
// That is a bucket that was indented too far, or appended to the users.
func findBuckets(name, definition *yaml.Node) (names []string) {
	if definition.Kind != yaml.MappingNode || len(definition.Content) == 0 {
		return nil
	}
	hasOnlySettings := true
	for i := 0; i < len(definition.Content); i += 2 {
		key := definition.Content[i]
		hasOnlySettings = hasOnlySettings && isBucketSetting(key.Value)
		names = append(names, findBuckets(key, definition.Content[i+1])...)
	}
	if hasOnlySettings && checkBucketName(name.Value) == nil {
		names = append(names, name.Value)
	}
	return names
}

// forEachPair calls visit for each field of a mapping, which may be null.
func (p *parser) forEachPair(mapping *yaml.Node, visit func(key, value *yaml.Node) error) error {
	if mapping.Tag == "!!null" {
		return nil
	}
	if mapping.Kind != yaml.MappingNode {
		return p.errorAt(mapping, `expected fields of the form "name: value"`)
	}
	for i := 0; i < len(mapping.Content); i += 2 {
		key := resolveAlias(mapping.Content[i])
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
		return p.forEachEntry(value, p.parseBucket)
	case "users":
		return p.forEachEntry(value, p.parseUser)
	}
	return p.errorAt(key, "unknown section: use buckets or users")
}

// isStraySetting reports whether an entry is not a bucket, but a setting that lacks indentation.
func isStraySetting(name, definition *yaml.Node) bool {
	if definition.Kind == yaml.MappingNode || definition.Tag == "!!null" {
		return false
	}
	return isBucketSetting(name.Value)
}

func isBucketSetting(field string) bool {
	_, err := call.DecodeMergePatch[api.Bucket](fmt.Appendf(nil, "{%q:null}", field), "")
	return err == nil
}

// checkBucketName returns an error if a bucket with this name cannot be provisioned.
func checkBucketName(name string) error {
	if call.CheckBucketName(name) != nil {
		return fmt.Errorf("a bucket name must have 1 to %d bytes, contain only A-Z a-z 0-9 . _ -, and not be . or .. alone", api.MaxBucketName)
	}
	if strings.HasSuffix(name, api.RecoveredSuffix) {
		return errors.New("a bucket of recovered writes cannot be provisioned: use another name")
	}
	return nil
}

func (p *parser) parseBucket(name, definition *yaml.Node) error {
	if p.lastBucket != "" && isStraySetting(name, definition) {
		p.spec.buckets[p.lastBucket] = nil // or it would be created without this setting
		return p.errorAt(name, "bucket %s: indent %s further than the name of the bucket", p.lastBucket, name.Value)
	}
	p.lastBucket = ""
	if err := checkBucketName(name.Value); err != nil {
		return p.errorAt(name, "%v", err)
	}
	p.lastBucket = name.Value
	_, exists := p.spec.buckets[name.Value]
	p.spec.buckets[name.Value] = nil // until it has proved valid
	if exists {
		return p.errorAt(name, "bucket %s is given twice", name.Value)
	}

	var keys []*yaml.Node
	fields := map[string]any{}
	err := p.forEachField(definition, func(key, value *yaml.Node) error {
		if key.Value == "table" {
			return p.errorAt(key, "a DynamoDB table cannot be provisioned: use CreateTable")
		}
		if !isBucketSetting(key.Value) {
			return p.errorAt(key, "bucket %s: unknown field in column %d: use the settings in docs/api/buckets.md", name.Value, key.Column)
		}
		var decoded any
		if err := value.Decode(&decoded); err != nil {
			return p.errorAt(key, "the value of %s is not valid YAML", key.Value)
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
		p.spec.buckets[name.Value] = &settings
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
	if p.seenUsers[name.Value] {
		p.spec.users = *p.spec.users.Without(name.Value) // the first entry may grant more than was meant
		return p.errorAt(name, "this user is given twice")
	}
	if _, exists := p.spec.users.User(name.Value); exists {
		return p.errorAt(name, "user %s is already declared by --admin-password-file (RONDO_ADMIN_PASSWORD_FILE)", name.Value)
	}
	p.seenUsers[name.Value] = true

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
		return p.errorAt(key, "unknown field in column %d: a user has grants and password_file", key.Column)
	})
	if err != nil {
		return err
	}
	if passwordFile == "" || grants == nil {
		return p.errorAt(name, "a user needs a password_file, and grants such as [write carts]")
	}

	if !filepath.IsAbs(passwordFile) {
		passwordFile = filepath.Join(filepath.Dir(p.path), passwordFile)
	}
	if err := p.spec.addUser(name.Value, grants, passwordFile); err != nil {
		return p.errorAt(name, "%v", err)
	}
	return nil
}

// parseGrants accepts an empty list, so that deleting the last grant revokes it.
func (p *parser) parseGrants(list *yaml.Node) ([]auth.Grant, error) {
	if list.Kind != yaml.SequenceNode && list.Tag != "!!null" {
		return nil, p.errorAt(list, "grants must be a list, such as [write carts, read prices]")
	}
	grants := []auth.Grant{}
	for _, item := range list.Content {
		grant, err := auth.ParseGrant(resolveAlias(item).Value)
		if err != nil {
			return nil, p.errorAt(item, "invalid grant in column %d: %v", item.Column, errors.Unwrap(err))
		}
		grants = append(grants, grant)
	}
	return grants, nil
}
