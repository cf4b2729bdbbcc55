package call

// Handler serves one route. Its only constructors are in this file, so no route can skip
// authorization.
type Handler struct {
	serve func(*Call) error
}

// Serve runs the handler. The caller turns an error into a response with Call.SendError.
func (h Handler) Serve(c *Call) error { return h.serve(c) }

// Handle returns a handler that works in three steps:
//
//  1. parse reads the route's parameters from Call.Query. Any parameter that it does not ask for is
//     rejected, except for those of Call.ParseQuery.
//  2. The user is authorized. This may depend on parameters, such as Call.Prefix.
//  3. serve does the work and sends the response, unless the client's deadline has passed.
//
// The parameters are passed by value, so that they need no heap allocation.
func Handle[Params any](parse func(*Call) Params, serve func(*Call, Params) error) Handler {
	return Handler{func(c *Call) error {
		params := parse(c)
		if err := c.Query.Err(); err != nil {
			return err
		}
		if err := c.Hooks.Authorize(); err != nil {
			return err
		}
		if err := c.CheckBeforeServing(); err != nil {
			return err
		}
		return serve(c, params)
	}}
}

// CheckBeforeServing returns an error if the client's deadline has passed, or if the request has a
// body or a condition that would be ignored. Handle calls it.
func (c *Call) CheckBeforeServing() error {
	if err := c.checkDeadline(); err != nil {
		return err
	}
	return c.rejectIgnoredInput()
}

// HandleWithTimeout returns a handler for a route whose only parameter of its own is "timeout".
func HandleWithTimeout(serve func(*Call) error) Handler {
	parse := func(c *Call) struct{} {
		c.ParseTimeout()
		return struct{}{}
	}
	return Handle(parse, func(c *Call, _ struct{}) error { return serve(c) })
}

// HandleWithAnyParameters returns a handler for a route that honors the parameters of Call.ParseQuery
// and tolerates all others. Monitoring tools add parameters of their own to bypass caches.
func HandleWithAnyParameters(serve func(*Call) error) Handler {
	return HandleUncheckedQuery(func(c *Call) error {
		if c.Query.err != nil {
			return c.Query.err
		}
		if err := c.checkDeadline(); err != nil {
			return err
		}
		return serve(c)
	})
}

// HandleUncheckedQuery returns a handler for a route that does not validate its query string.
func HandleUncheckedQuery(serve func(*Call) error) Handler {
	return Handler{func(c *Call) error {
		if err := c.Hooks.Authorize(); err != nil {
			return err
		}
		return serve(c)
	}}
}
