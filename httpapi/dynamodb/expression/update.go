package expression

import (
	"slices"
	"strings"

	"github.com/rondodb/rondo/cluster/dynamotable/item"
)

// verb is the keyword of a clause of an update.
type verb string

const (
	setVerb    verb = "SET"
	removeVerb verb = "REMOVE"
	addVerb    verb = "ADD"
	deleteVerb verb = "DELETE"
)

// action changes the value at one path.
type action struct {
	verb    verb
	path    path
	operand operand // a constant for ADD and DELETE; unused for REMOVE
}

// Update is a set of changes to an item. The zero value changes nothing.
type Update struct {
	actions []action
	paths   pathTree // its leaves are numbered like actions
}

// ParseUpdate parses an UpdateExpression.
func ParseUpdate(text string, placeholders *Placeholders) (*Update, error) {
	p := newParser("UpdateExpression", text, placeholders)
	update := &Update{}
	var seen []verb
	for p.token != "" {
		clause := verb(strings.ToUpper(p.token))
		switch {
		case clause != setVerb && clause != removeVerb && clause != addVerb && clause != deleteVerb:
			p.failExpecting("SET, REMOVE, ADD or DELETE")
		case slices.Contains(seen, clause):
			p.fail("The %q section can only be used once in an update expression; separate its actions with commas", clause)
		}
		seen = append(seen, clause)
		p.advance()

		for more := true; more; more = p.accept(",") {
			p.failOn(update.addAction(p.action(clause)))
		}
	}
	return update, p.finish()
}

func (u *Update) addAction(a action) error {
	u.actions = append(u.actions, a)
	return u.paths.add(a.path, len(u.actions)-1)
}

func (p *parser) action(clause verb) action {
	a := action{verb: clause, path: p.path()}
	switch clause {
	case setVerb:
		p.expect("=")
		a.operand = p.assignedValue()
	case addVerb, deleteVerb:
		a.operand.constant = p.constant()
		t := a.operand.constant.Type
		if !t.IsSet() && (clause == deleteVerb || t != item.Number) {
			p.failOn(operandTypeError(string(clause), t))
		}
	}
	return a
}

// assignedValue parses the right side of an assignment, which can have one + or -.
func (p *parser) assignedValue() operand {
	left := p.updateOperand()
	symbol := p.token
	kind := sumOperand
	switch {
	case p.accept("+"):
	case p.accept("-"):
		kind = differenceOperand
	default:
		return left
	}
	p.countOperator()
	arguments := []operand{left, p.updateOperand()}
	p.requireConstantsOfType(symbol, arguments, item.Number)
	return operand{kind: kind, arguments: arguments}
}

func (p *parser) updateOperand() operand {
	if !p.atCall() {
		return p.constantOrPath()
	}
	p.countOperator()
	name := p.advance()
	p.expect("(")

	var call operand
	switch name {
	case "if_not_exists":
		call = operand{kind: ifNotExistsOperand, path: p.pathArgument(name)}
		p.expect(",")
		call.arguments = []operand{p.updateOperand()}
	case "list_append":
		first := p.updateOperand()
		p.expect(",")
		call = operand{kind: listAppendOperand, arguments: []operand{first, p.updateOperand()}}
		p.requireConstantsOfType(name, call.arguments, item.List)
		if slices.ContainsFunc(call.arguments, func(o operand) bool { return o.kind == listAppendOperand }) {
			p.failOnFunction(name, "it cannot be an argument of itself")
		}
	default:
		p.failOnFunction(name, "an update can call if_not_exists and list_append")
	}
	p.expect(")")
	return call
}

func (p *parser) requireConstantsOfType(operator string, arguments []operand, required item.Type) {
	for _, argument := range arguments {
		if argument.kind == constantOperand && argument.constant.Type != required {
			p.failOn(operandTypeError(operator, argument.constant.Type))
		}
	}
}

// Attributes returns the top-level attributes that the update changes.
func (u *Update) Attributes() []string { return u.paths.attributes() }

// OnlyRemoves reports whether the update has actions, and none of them can add anything.
func (u *Update) OnlyRemoves() bool {
	adds := func(a action) bool { return a.verb == setVerb || a.verb == addVerb }
	return len(u.actions) > 0 && !slices.ContainsFunc(u.actions, adds)
}

// Result is the outcome of an update.
type Result struct {
	// Item is the new item. It may exceed the limits that item.Item.CheckLimits checks.
	Item item.Item

	update *Update
	old    item.Item
	values []item.Value // the new value of each action's path; the zero Value if it is removed
}

// UpdatedOld returns the old values at the paths that the update names, or nil.
func (r *Result) UpdatedOld() item.Item { return r.update.paths.project(r.old) }

// UpdatedNew returns the new values at the paths that the update names, or nil. As in DynamoDB, a list
// index selects the element that is there now, even if it has only moved there.
func (r *Result) UpdatedNew() item.Item { return r.update.paths.project(r.Item) }

// Apply applies the update to an item. All operands and list indexes refer to the old item.
//
// Before it builds a list or a set, it calls reserve with the bytes of memory for all of them so far. It
// returns an error of reserve unchanged.
func (u *Update) Apply(old item.Item, reserve func(bytes int64) error) (Result, error) {
	result := Result{Item: old, update: u, old: old}
	if len(u.actions) == 0 {
		return result, nil
	}

	e := evaluator{old: old, reserve: reserve}
	result.values = make([]item.Value, len(u.actions))
	for i := range u.actions {
		var err error
		result.values[i], err = e.newValue(&u.actions[i])
		if err != nil {
			return Result{}, err
		}
	}
	updated, err := result.rewrite(&u.paths, asMap(old))
	result.Item = updated.Fields
	return result, err
}

// rewrite returns a copy of value in which the paths of a tree have their new values.
func (r *Result) rewrite(tree *pathTree, value item.Value) (item.Value, error) {
	switch {
	case tree.isLeaf:
		return r.values[tree.number], nil
	case tree.selectsElements() && value.Type == item.List:
		return r.rewriteList(tree, value)
	case !tree.selectsElements() && value.Type == item.Map:
		return r.rewriteMap(tree, value)
	}
	return item.Value{}, item.Errorf(item.MessageInvalidPath)
}

// rewriteMap merges the fields of a map with the children of a tree. Both are sorted by name.
func (r *Result) rewriteMap(tree *pathTree, value item.Value) (item.Value, error) {
	fields := make(item.Item, 0, len(value.Fields)+len(tree.children))
	rest := value.Fields
	for _, child := range tree.children {
		name := child.step.name
		for len(rest) > 0 && rest[0].Name <= name {
			if rest[0].Name != name {
				fields = append(fields, rest[0])
			}
			rest = rest[1:]
		}

		rewritten, err := r.rewrite(child, value.Fields.Get(name))
		if err != nil {
			return item.Value{}, err
		}
		if rewritten.Type != item.Missing {
			fields = append(fields, item.Attribute{Name: name, Value: rewritten})
		}
	}
	return asMap(append(fields, rest...)), nil
}

// rewriteList replaces and removes elements. Values for indexes beyond the end are appended in order.
func (r *Result) rewriteList(tree *pathTree, list item.Value) (item.Value, error) {
	elements := slices.Clone(list.Elements)
	for _, child := range tree.children {
		rewritten, err := r.rewrite(child, child.step.selectFrom(list))
		if err != nil {
			return item.Value{}, err
		}
		if child.step.index < len(list.Elements) {
			elements[child.step.index] = rewritten
		} else {
			elements = append(elements, rewritten)
		}
	}
	elements = slices.DeleteFunc(elements, func(element item.Value) bool { return element.Type == item.Missing })
	return item.Value{Type: item.List, Elements: elements}, nil
}

// evaluator computes the new values of one update.
type evaluator struct {
	old     item.Item
	reserve func(bytes int64) error

	// copiedElements counts the elements of all lists and sets built so far. Without a limit, a short
	// expression could repeat a long list hundreds of times before the item's size is checked.
	copiedElements int

	// operandBytes is the size of all operands used so far. They share their memory, but measuring an
	// item that repeats a large one hundreds of times would take seconds.
	operandBytes int
}

// use counts a constant or a value of the old item that goes into the result, and returns it.
func (e *evaluator) use(value item.Value) (item.Value, error) {
	const limit = 2 * item.MaxSize // sums and unions can be smaller than their operands
	e.operandBytes += value.Size()
	if e.operandBytes > limit {
		return item.Value{}, item.Errorf("Item size to update has exceeded the maximum allowed size: the operands of the update have more than %d bytes", limit)
	}
	return value, nil
}

// newValue returns the value that an action leaves at its path, or the zero Value.
func (e *evaluator) newValue(a *action) (item.Value, error) {
	switch a.verb {
	case setVerb:
		return e.evaluate(&a.operand)
	case removeVerb:
		return item.Value{}, nil
	}

	current := a.path.lookup(e.old)
	argument := a.operand.constant
	switch {
	case current.Type == item.Missing && a.verb == addVerb:
		return e.use(argument)
	case current.Type == item.Missing:
		return item.Value{}, nil
	case current.Type != argument.Type:
		return item.Value{}, item.Errorf("An operand in the update expression has an incorrect data type: in %s, %s has type %s, and the value has type %s", a.verb, a.path, current.Type, argument.Type)
	case a.verb == deleteVerb:
		return item.Difference(current, argument), nil
	case current.Type == item.Number:
		return item.Add(current, argument)
	}
	return e.combine(current, argument)
}

// combine concatenates two lists, or unites two sets.
func (e *evaluator) combine(a, b item.Value) (item.Value, error) {
	e.copiedElements += len(a.Elements) + len(b.Elements)
	if e.copiedElements > item.MaxSize {
		return item.Value{}, item.Errorf("Item size to update has exceeded the maximum allowed size: the update builds lists or sets with more than %d elements", item.MaxSize)
	}
	const bytesPerElement = 72 // the size of an item.Value
	if err := e.reserve(bytesPerElement * int64(e.copiedElements)); err != nil {
		return item.Value{}, err
	}
	if a.Type.IsSet() {
		return item.Union(a, b), nil
	}
	return item.Value{Type: item.List, Elements: slices.Concat(a.Elements, b.Elements)}, nil
}

func (e *evaluator) evaluate(o *operand) (item.Value, error) {
	switch o.kind {
	case constantOperand:
		return e.use(o.constant)
	case pathOperand, ifNotExistsOperand:
		if value := o.path.lookup(e.old); value.Type != item.Missing {
			return e.use(value)
		}
		if o.kind == ifNotExistsOperand {
			return e.evaluate(&o.arguments[0])
		}
		return item.Value{}, item.Errorf("The provided expression refers to an attribute that does not exist in the item: give %s a default with if_not_exists", o.path)
	}

	a, err := e.evaluate(&o.arguments[0])
	if err != nil {
		return item.Value{}, err
	}
	b, err := e.evaluate(&o.arguments[1])
	if err != nil {
		return item.Value{}, err
	}
	areNumbers := a.Type == item.Number && b.Type == item.Number
	switch {
	case o.kind == listAppendOperand && a.Type == item.List && b.Type == item.List:
		return e.combine(a, b)
	case o.kind == sumOperand && areNumbers:
		return item.Add(a, b)
	case o.kind == differenceOperand && areNumbers:
		return item.Subtract(a, b)
	}
	return item.Value{}, item.Errorf("An operand in the update expression has an incorrect data type: + and - need numbers, and list_append needs lists, but the operands have types %s and %s", a.Type, b.Type)
}
