package shell

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/internal/secret"
	"github.com/rondodb/rondo/internal/textfile"
)

// Credentials holds the global flags for authentication and TLS.
type Credentials struct {
	User         string // --user
	PasswordFile string // --password-file
	SecretFile   string // --secret-file: authenticates as admin, and provides the cluster's CA
	CA           string // --ca: file with CA certificates
	PlainHTTP    bool   // --plain-http: see client.Config.PlainHTTP
}

// envPassword has no corresponding flag, because other users can see command-line arguments.
const envPassword = "RONDO_PASSWORD"

// ClientVariables are the environment variables that client commands use and nodes do not.
var ClientVariables = []string{"RONDO_NODE", "RONDO_USER", envPassword, "RONDO_PASSWORD_FILE", "RONDO_CA"}

// UnknownVariablesWarning introduces a list of misspelled environment variables.
const UnknownVariablesWarning = "ignoring unknown environment variables"

// AddCredentialFlags adds the flags of Credentials to the root command.
func (s *Session) AddCredentialFlags(root *cobra.Command) {
	flags := root.PersistentFlags()
	flags.StringVar(&s.User, "user", "", "user `NAME`; the password is read from --password-file, "+envPassword+" or the terminal (env RONDO_USER)")
	flags.StringVar(&s.PasswordFile, "password-file", "", "`FILE` with the user's password (env RONDO_PASSWORD_FILE)")
	flags.StringVar(&s.SecretFile, "secret-file", "", "`FILE` with the cluster secret; verifies the nodes and, without --user, authenticates as admin (env RONDO_SECRET_FILE)")
	flags.StringVar(&s.CA, "ca", "", "`FILE` with the CA certificate that \"rondo ca\" prints (env RONDO_CA, default: derived from the cluster secret, or the system's trust store)")
	flags.BoolVar(&s.PlainHTTP, "plain-http", false, "allow http:// addresses of other machines despite a password, secret or CA (RONDO_PLAIN_HTTP applies only to nodes)")
}

// flagOrEnv returns flagValue or, if that is empty, the value of an environment variable.
func (s *Session) flagOrEnv(flagValue, variable string) string {
	if flagValue != "" {
		return flagValue
	}
	value, _ := s.Env(variable)
	return value
}

// defaultsToHTTPS reports whether a node address without a scheme means HTTPS.
func (s *Session) defaultsToHTTPS() bool {
	return s.flagOrEnv(s.SecretFile, "RONDO_SECRET_FILE") != "" || s.flagOrEnv(s.CA, "RONDO_CA") != ""
}

// cachedCredentials calls loadCredentials on first use, so that the user is prompted at most once.
// It is safe for concurrent use.
func (s *Session) cachedCredentials() (client.Config, error) {
	s.credentialsOnce.Do(func() {
		if len(s.MisspelledVariables) > 0 {
			s.Logf("%s: %s", UnknownVariablesWarning, strings.Join(s.MisspelledVariables, ", "))
		}
		config, err := s.loadCredentials()
		s.credentialsConfig = config
		if err != nil {
			s.credentialsErr = ErrorWithExitCode(ExitUsage, err, "")
		}
	})
	return s.credentialsConfig, s.credentialsErr
}

// loadCredentials returns a client configuration with the user, the password and the trusted CAs.
// The cluster secret supplies whichever of the user and the CA was not given explicitly.
func (s *Session) loadCredentials() (config client.Config, err error) {
	config.PlainHTTP = s.PlainHTTP
	config.User = s.User
	if config.User == "" && s.SecretFile == "" { // the flag --secret-file overrides RONDO_USER
		config.User, _ = s.Env("RONDO_USER")
	}

	caFile := s.flagOrEnv(s.CA, "RONDO_CA")
	if caFile != "" {
		config.TLS, err = readCAFile(caFile)
		if err != nil {
			return config, err
		}
	}

	secretFile := s.flagOrEnv(s.SecretFile, "RONDO_SECRET_FILE")
	if secretFile != "" && (config.User == "" || caFile == "") {
		clusterSecret, err := ReadSecret(secretFile)
		if err != nil {
			return config, err
		}
		if caFile == "" {
			config.TLS = &tls.Config{RootCAs: clusterSecret.CACertPool(), ServerName: secret.ServerName}
		}
		if config.User == "" {
			config.User = auth.AdminName
			config.Password = clusterSecret.AdminPassword()
		}
	}

	if config.User != "" && config.Password == "" {
		config.Password, err = s.UserPassword(config.User)
	}
	return config, err
}

// ReadSecret reads a cluster secret. Unlike a node, it does not create a missing file.
func ReadSecret(path string) (*secret.Secret, error) {
	content, err := secret.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("read the cluster secret: %w; check --secret-file or RONDO_SECRET_FILE, or copy the file from a node", err)
	}
	if err != nil {
		return nil, fmt.Errorf("read the cluster secret: %w", err)
	}
	clusterSecret, err := secret.New(content)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return clusterSecret, nil
}

// readCAFile returns a TLS configuration that trusts the CA certificates in a PEM file.
func readCAFile(path string) (*tls.Config, error) {
	content, err := textfile.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("read the CA certificate: %w", err)
	}
	config, err := secret.ClientTLSConfig(content)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return config, nil
}

// UserPassword returns the password from the first of these sources that is set: --password-file,
// RONDO_PASSWORD, RONDO_PASSWORD_FILE, and the terminal.
func (s *Session) UserPassword(user string) (string, error) {
	if password, isSet := s.Env(envPassword); isSet && s.PasswordFile == "" {
		return password, nil
	}
	if path := s.flagOrEnv(s.PasswordFile, "RONDO_PASSWORD_FILE"); path != "" {
		return s.readPasswordFile(path)
	}
	if !s.isTerminal(s.Stdin) || !s.isTerminal(s.Stderr) {
		return "", fmt.Errorf("the password of %s is missing: set %s, or use --password-file FILE", Quote(user), envPassword)
	}

	_, _ = fmt.Fprintf(s.Stderr, "Password of %s: ", Quote(user))
	typed, err := s.readHiddenLine()
	if err != nil {
		return "", fmt.Errorf("read the password: %w", err)
	}
	password := strings.TrimSpace(typed)
	if password == "" {
		return "", errors.New("read the password: it is empty")
	}
	return password, nil
}

// readPasswordFile reads a password, and warns if the file is world-readable.
func (s *Session) readPasswordFile(path string) (string, error) {
	content, err := textfile.ReadFile(path)
	if err != nil {
		return "", fmt.Errorf("read the password: %w", err)
	}
	if info, err := os.Stat(path); err == nil && info.Mode()&0o007 != 0 {
		s.Logf("warning: every user of this machine can read the password: %s", Command("chmod o=", "", path))
	}
	password := strings.TrimSpace(string(content))
	if password == "" {
		return "", fmt.Errorf("%s has no password", path)
	}
	return password, nil
}

// readHiddenLine reads a line from the terminal without echoing it.
func (s *Session) readHiddenLine() (string, error) {
	if terminal, ok := s.Stdin.(*os.File); ok {
		line, err := term.ReadPassword(int(terminal.Fd()))
		s.Logf("") // the newline was not echoed either
		return string(line), err
	}

	// A test simulates the terminal.
	line, err := bufio.NewReader(s.Stdin).ReadString('\n')
	if errors.Is(err, io.EOF) {
		return line, nil
	}
	return line, err
}

// CACertificates returns the cluster's CA certificates in PEM format. It derives them from the
// cluster secret if there is one. Otherwise it downloads one from a node, and warns that it is
// unverified.
func (s *Session) CACertificates(ctx context.Context) ([]byte, error) {
	if path := s.flagOrEnv(s.SecretFile, "RONDO_SECRET_FILE"); path != "" {
		clusterSecret, err := ReadSecret(path)
		if err != nil {
			return nil, UsageError(err)
		}
		return clusterSecret.CACertificates(), nil
	}

	var errs []error
	for _, address := range s.NodeList() {
		certificate, err := fetchCACertificate(ctx, address)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", address, err))
			continue
		}
		s.Logf("note: this CA certificate from %s is unverified: compare it with the output of \"rondo ca --secret-file FILE\" on the node", address)
		return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate.Raw}), nil
	}
	return nil, ErrorWithExitCode(ExitUnavailable, errors.Join(errs...), "on a machine that has the cluster secret, run: rondo ca --secret-file FILE")
}

// fetchCACertificate returns the CA certificate that a node presents in its TLS handshake.
func fetchCACertificate(ctx context.Context, address string) (*x509.Certificate, error) {
	nodeURL, err := client.ParseNode(address)
	if err != nil {
		return nil, err
	}
	port := cmp.Or(nodeURL.Port(), nodeURL.Scheme) // "http" and "https" are valid port names

	ctx, cancel := context.WithTimeout(ctx, defaultQueryTimeout)
	defer cancel()
	dialer := tls.Dialer{Config: &tls.Config{
		ServerName:         secret.ServerName,
		InsecureSkipVerify: true, // there is no trusted CA yet
	}}
	conn, err := dialer.DialContext(ctx, "tcp", net.JoinHostPort(nodeURL.Hostname(), port))
	if errors.As(err, new(tls.RecordHeaderError)) {
		return nil, errors.New("the node does not use TLS, because it has no cluster secret")
	}
	if err != nil {
		return nil, err
	}
	defer conn.Close()

	chain := conn.(*tls.Conn).ConnectionState().PeerCertificates
	root := chain[len(chain)-1]
	if !secret.IsClusterCA(root) || chain[0].CheckSignatureFrom(root) != nil {
		return nil, errors.New("the node's certificate is not derived from a cluster secret: get the CA certificate from its issuer")
	}
	return root, nil
}
