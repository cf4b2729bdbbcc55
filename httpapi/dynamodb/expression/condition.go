package expression

import (
	"slices"
	"strconv"
	"strings"
	"unicode/utf16"

	"github.com/rondodb/rondo/cluster/dynamotable/item"
)

// maxInOperands limits the list after IN.
const maxInOperands = 100

// Operator is an operator or a function of a condition, as it is written.
type Operator string

// The operators that key conditions can have.
const (
	Equal          Operator = "="
	Less           Operator = "<"
	LessOrEqual    Operator = "<="
	Greater        Operator = ">"
	GreaterOrEqual Operator = ">="
	Between        Operator = "BETWEEN"
	BeginsWith     Operator = "begins_with"
)

const (
	notEqual           Operator = "<>"
	in                 Operator = "IN"
	and                Operator = "AND"
	or                 Operator = "OR"
	not                Operator = "NOT"
	contains           Operator = "contains"
	attributeExists    Operator = "attribute_exists"
	attributeNotExists Operator = "attribute_not_exists"
	attributeType      Operator = "attribute_type"
)

// Condition is a predicate on items. A nil Condition is always true.
type Condition struct {
	operator Operator
	children []*Condition // of AND, OR and NOT
	operands []operand    // of all other operators

	parenthesized bool
}

// ParseCondition parses a condition. parameter names it in errors, as in "FilterExpression".
func ParseCondition(parameter, text string, placeholders *Placeholders) (*Condition, error) {
	p := newParser(parameter, text, placeholders)
	condition := p.disjunction()
	return condition, p.finish()
}

func (p *parser) disjunction() *Condition { return p.chain(or, p.conjunction) }

func (p *parser) conjunction() *Condition { return p.chain(and, p.negation) }

// chain parses one or more terms with AND or OR between them.
func (p *parser) chain(operator Operator, term func() *Condition) *Condition {
	condition := term()
	for p.accept(string(operator)) {
		p.countOperator()
		condition = &Condition{operator: operator, children: []*Condition{condition, term()}}
	}
	return condition
}

func (p *parser) negation() *Condition {
	if p.accept(string(not)) {
		p.countOperator()
		return &Condition{operator: not, children: []*Condition{p.negation()}}
	}
	if p.accept("(") {
		return p.parenthesized()
	}

	p.countOperator()
	var condition *Condition
	if p.atCall() && p.token != "size" {
		condition = p.function()
	} else {
		condition = p.comparison()
	}
	if p.err == nil {
		p.failOn(condition.checkOperands())
	}
	return condition
}

// parenthesized parses what follows an opening parenthesis.
func (p *parser) parenthesized() *Condition {
	p.nesting++
	if p.nesting > maxNesting {
		p.fail("The expression has too many nesting levels; the limit is %d levels of parentheses", maxNesting)
	}
	condition := p.disjunction()
	p.expect(")")
	p.nesting--

	if condition.parenthesized {
		p.fail("The expression has redundant parentheses; remove one pair")
	}
	condition.parenthesized = true
	return condition
}

func (p *parser) function() *Condition {
	condition := &Condition{operator: Operator(p.advance())}
	p.expect("(")
	switch condition.operator {
	case attributeExists, attributeNotExists:
		condition.operands = []operand{{kind: pathOperand, path: p.pathArgument(string(condition.operator))}}
	case attributeType, BeginsWith, contains:
		first := p.conditionOperand()
		p.expect(",")
		condition.operands = []operand{first, p.conditionOperand()}
	default:
		p.failOnFunction(string(condition.operator), "a condition can call attribute_exists, attribute_not_exists, attribute_type, begins_with and contains")
	}
	p.expect(")")
	return condition
}

func (p *parser) comparison() *Condition {
	left := p.conditionOperand()
	switch {
	case p.accept(string(Between)):
		low := p.conditionOperand()
		p.expect(string(and))
		return &Condition{operator: Between, operands: []operand{left, low, p.conditionOperand()}}
	case p.accept(string(in)):
		operands := []operand{left}
		p.expect("(")
		for more := true; more; more = p.accept(",") {
			operands = append(operands, p.conditionOperand())
		}
		p.expect(")")
		return &Condition{operator: in, operands: operands}
	}

	operator := Operator(p.token)
	switch operator {
	case Equal, notEqual, Less, LessOrEqual, Greater, GreaterOrEqual:
		p.advance()
	default:
		p.failExpecting("a comparison")
	}
	return &Condition{operator: operator, operands: []operand{left, p.conditionOperand()}}
}

func (p *parser) conditionOperand() operand {
	if !p.atCall() {
		return p.constantOrPath()
	}
	if name := p.advance(); name != "size" {
		p.failOnFunction(name, "only size can be an operand in a condition")
	}
	p.expect("(")
	measured := p.constantOrPath()
	p.expect(")")
	size := sizeOf(measured.constant)
	if measured.kind == constantOperand && size.Type == item.Missing {
		p.failOn(operandTypeError("size", measured.constant.Type))
	}
	return operand{kind: sizeOperand, path: measured.path, constant: size}
}

// checkOperands rejects operands that make no sense for any item.
func (c *Condition) checkOperands() error {
	first := &c.operands[0]
	for _, other := range c.operands[1:] {
		if first.kind == pathOperand && other.kind == pathOperand && slices.Equal(first.path, other.path) {
			return item.Errorf("The first operand must be distinct from the remaining operands for this operator or function; operator: %s, first operand: %s", c.operator, first.path)
		}
	}

	switch c.operator {
	case Less, LessOrEqual, Greater, GreaterOrEqual:
		return c.checkConstants(item.Type.IsOrdered)
	case Between:
		return c.checkBounds()
	case BeginsWith:
		return c.checkConstants(func(t item.Type) bool { return t == item.String || t == item.Binary })
	case in:
		if len(c.operands)-1 > maxInOperands {
			return item.Errorf("The IN operator is provided with too many operands; number of operands: %d, but the limit is %d", len(c.operands)-1, maxInOperands)
		}
	case attributeType:
		name := c.operands[1].constant
		if name.Type != item.String || item.TypeNamed(name.Text) == item.Missing {
			return item.Errorf("Invalid attribute type name found; type: %.20q; use one of the strings S, N, B, BOOL, NULL, L, M, SS, NS and BS", name.Text)
		}
	}
	return nil
}

func (c *Condition) checkConstants(isAllowed func(item.Type) bool) error {
	for _, o := range c.operands {
		if o.kind == constantOperand && !isAllowed(o.constant.Type) {
			return operandTypeError(string(c.operator), o.constant.Type)
		}
	}
	return nil
}

func operandTypeError(operator string, t item.Type) error {
	return item.Errorf("Incorrect operand type for operator or function; operator or function: %s, operand type: %s", operator, t)
}

func (c *Condition) checkBounds() error {
	if err := c.checkConstants(item.Type.IsOrdered); err != nil {
		return err
	}
	low := c.operands[1].constant
	high := c.operands[2].constant
	switch {
	case low.Type == item.Missing || high.Type == item.Missing: // not a constant
		return nil
	case low.Type != high.Type:
		return item.Errorf("The BETWEEN operator requires same data type for lower and upper bounds; they have %s and %s", low.Type, high.Type)
	case item.Compare(low, high) > 0:
		return item.Errorf("The BETWEEN operator requires upper bound to be greater than or equal to lower bound")
	}
	return nil
}

// Matches evaluates the condition. it is nil for an item that does not exist.
func (c *Condition) Matches(it item.Item) bool {
	if c == nil {
		return true
	}
	switch c.operator {
	case and:
		return !slices.ContainsFunc(c.children, func(child *Condition) bool { return !child.Matches(it) })
	case or:
		return slices.ContainsFunc(c.children, func(child *Condition) bool { return child.Matches(it) })
	case not:
		return !c.children[0].Matches(it)
	}

	first := c.operands[0].valueIn(it)
	switch c.operator {
	case attributeExists:
		return first.Type != item.Missing
	case attributeNotExists:
		return first.Type == item.Missing
	case Between:
		return holds(GreaterOrEqual, first, c.operands[1].valueIn(it)) && holds(LessOrEqual, first, c.operands[2].valueIn(it))
	case in:
		return slices.ContainsFunc(c.operands[1:], func(o operand) bool { return holds(Equal, first, o.valueIn(it)) })
	}
	return holds(c.operator, first, c.operands[1].valueIn(it))
}

// holds evaluates an operator with two operands. If one is missing or has an unsuitable type, only <>
// is true.
func holds(operator Operator, a, b item.Value) bool {
	switch operator {
	case Equal:
		return a.Type != item.Missing && item.Equal(a, b)
	case notEqual:
		return !holds(Equal, a, b)
	case attributeType:
		return a.Type == item.TypeNamed(b.Text)
	case BeginsWith:
		return areByteStrings(a, b) && strings.HasPrefix(a.Text, b.Text)
	case contains:
		return containsValue(a, b)
	}

	if a.Type != b.Type || !a.Type.IsOrdered() {
		return false
	}
	order := item.Compare(a, b)
	switch operator {
	case Less:
		return order < 0
	case LessOrEqual:
		return order <= 0
	case Greater:
		return order > 0
	}
	return order >= 0
}

// areByteStrings reports whether the values are two Strings or two Binaries.
func areByteStrings(a, b item.Value) bool {
	return a.Type == b.Type && (a.Type == item.String || a.Type == item.Binary)
}

func containsValue(whole, part item.Value) bool {
	switch {
	case whole.Type.IsSet():
		return item.SetContains(whole, part)
	case whole.Type == item.List:
		return slices.ContainsFunc(whole.Elements, func(element item.Value) bool { return item.Equal(element, part) })
	}
	return areByteStrings(whole, part) && strings.Contains(whole.Text, part.Text)
}

// valueIn returns the value of a constant, a path or a size, or the zero Value.
func (o *operand) valueIn(it item.Item) item.Value {
	switch o.kind {
	case constantOperand:
		return o.constant
	case sizeOperand:
		if o.path == nil {
			return o.constant
		}
		return sizeOf(o.path.lookup(it))
	}
	return o.path.lookup(it)
}

// sizeOf implements the function size. It returns the zero Value for types that have no size.
func sizeOf(value item.Value) item.Value {
	size := 0
	switch value.Type {
	case item.Missing, item.Number, item.Bool, item.Null:
		return item.Value{}
	case item.String: // DynamoDB counts UTF-16 code units
		for _, r := range value.Text {
			size += utf16.RuneLen(r)
		}
	case item.Binary:
		size = len(value.Text)
	case item.Map:
		size = len(value.Fields)
	default:
		size = len(value.Elements)
	}
	return item.Value{Type: item.Number, Text: strconv.Itoa(size)}
}

// Attributes returns the top-level attributes that the condition reads. Names may be repeated.
func (c *Condition) Attributes() []string {
	if c == nil {
		return nil
	}
	var names []string
	for _, child := range c.children {
		names = append(names, child.Attributes()...)
	}
	for _, o := range c.operands {
		if o.path != nil {
			names = append(names, o.path[0].name)
		}
	}
	return names
}
