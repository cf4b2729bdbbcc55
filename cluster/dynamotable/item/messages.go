package item

// Applications compare these messages of DynamoDB for equality, for example to create a missing map and
// retry. Nothing may be added to them.
const (
	MessageInvalidPath = "The document path provided in the update expression is invalid for update"
	MessageNotFound    = "Requested resource not found"
	MessageTooLarge    = "Item size has exceeded the maximum allowed size"
	MessageWrongKey    = "The provided key element does not match the schema"
)

// IsExactMessage reports whether a message is one of those to which nothing may be added.
func IsExactMessage(message string) bool {
	switch message {
	case MessageInvalidPath, MessageNotFound, MessageTooLarge, MessageWrongKey:
		return true
	}
	return false
}
