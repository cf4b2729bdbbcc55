package item

import (
	"fmt"
	"strings"
)

// Error says why a client's input is invalid. Its message is meant for that client.
//
// Many causes share one error type, so programs tell them apart by the message. Where DynamoDB has a
// phrase for the cause, the message begins with that phrase, and details or advice follow.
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

// InvalidParameterf is Errorf with the phrase that DynamoDB puts before many of its messages.
func InvalidParameterf(format string, args ...any) error {
	return Errorf("One or more parameter values were invalid: "+format, args...)
}

// ConstraintError returns the error for a parameter, such as "Limit", whose value breaks a constraint of
// DynamoDB's API model. The formatted text continues the words "Member must".
func ConstraintError(parameter string, value any, format string, args ...any) error {
	member := strings.ToLower(parameter[:1]) + parameter[1:]
	return Errorf("1 validation error detected: Value '%.60s' at '%s' failed to satisfy constraint: Member must %s; correct the parameter %s", fmt.Sprint(value), member, fmt.Sprintf(format, args...), parameter)
}

// EnumError returns the error for a parameter whose value is none of the choices.
func EnumError(parameter, value string, choices ...string) error {
	return ConstraintError(parameter, value, "satisfy enum value set: [%s]", strings.Join(choices, ", "))
}

// CheckRange returns an error unless a parameter is at least low, and at most high.
func CheckRange(parameter string, value, low, high int) error {
	switch {
	case value < low:
		return ConstraintError(parameter, value, "have value greater than or equal to %d", low)
	case value > high:
		return ConstraintError(parameter, value, "have value less than or equal to %d", high)
	}
	return nil
}
