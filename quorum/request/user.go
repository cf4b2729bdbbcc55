package request

import "context"

type userKey struct{}

// WithUser returns a context whose operations count against a user's share of the limits on
// listings, batches, transactions and queues. It has nothing to do with authorization.
func WithUser(ctx context.Context, user string) context.Context {
	if user == "" {
		return ctx
	}
	return context.WithValue(ctx, userKey{}, user)
}

// UserOf returns the user that WithUser has set, or "".
func UserOf(ctx context.Context) string {
	user, _ := ctx.Value(userKey{}).(string)
	return user
}
