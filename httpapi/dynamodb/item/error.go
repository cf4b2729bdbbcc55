package item

import "fmt"

// Error says why a client's input is invalid. Its message is meant for that client.
type Error struct {
	Message string

	// Malformed is set if the input is not JSON of the expected shape, as opposed to a well-formed
	// value that breaks a rule.
	Malformed bool
}

func (e *Error) Error() string { return e.Message }

// Errorf returns an *Error for well-formed input that breaks a rule.
func Errorf(format string, args ...any) error {
	return &Error{Message: fmt.Sprintf(format, args...)}
}
