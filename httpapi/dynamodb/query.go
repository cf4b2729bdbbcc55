package dynamodb

import (
	"slices"
	"strings"

	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/cluster/dynamotable/item"
	"github.com/rondodb/rondo/cluster/dynamotable/schema"
	"github.com/rondodb/rondo/httpapi/dynamodb/expression"
	"github.com/rondodb/rondo/quorum"
)

// The parameters of each operation.
var (
	pageParameters = slices.Concat([]string{
		"TableName", "IndexName", "Limit", "ExclusiveStartKey", "Select", "FilterExpression", "ExpressionAttributeValues",
		"ConditionalOperator", "ReturnConsumedCapacity",
	}, projectionParameters)

	queryParameters = slices.Concat([]string{"KeyConditionExpression", "KeyConditions", "ScanIndexForward", "QueryFilter"}, pageParameters)
	scanParameters  = slices.Concat([]string{"Segment", "TotalSegments", "ScanFilter"}, pageParameters)
)

func (x *operationCall) query() error {
	p, err := x.openPage(queryParameters)
	if err != nil {
		return err
	}
	key := p.keySchema()
	keys, err := newKeyRange(x.params.keyCondition, key)
	if err != nil {
		return err
	}
	for _, name := range x.params.condition.Attributes() {
		if slices.Contains(key.Names(), name) {
			return item.Errorf("Filter Expression can only contain non-primary key attributes: Primary key attribute: %s; move it to the key condition", name)
		}
	}
	if p.options.After != "" && !keys.includes(x.params.startKey, key) {
		return item.Errorf("The provided starting key is outside query boundaries based on provided conditions: use a LastEvaluatedKey of the same query as the ExclusiveStartKey")
	}

	p.isSingle = p.index == nil && !key.HasSortKey()
	if p.isSingle && p.options.After != "" {
		return item.Errorf("The query can return at most one row and cannot be restarted: omit ExclusiveStartKey, because the table has no sort key")
	}

	p.options.Reverse = x.params.backward
	if p.index == nil {
		keys.selectInGroup(&p.options)
	} else {
		keys.selectInIndex(&p.options)
		p.options.Prefix = keys.groupPrefix(key, p.table) // so that a grant on that prefix is enough
	}
	return p.serve()
}

func (x *operationCall) scan() error {
	p, err := x.openPage(scanParameters)
	if err != nil {
		return err
	}
	segment := x.params.segment
	total := x.params.totalSegments
	switch {
	case segment == nil && total == 0:
	case segment == nil:
		return item.Errorf("The Segment parameter is required but was not present in the request when parameter TotalSegments is present")
	case total == 0:
		return item.Errorf("The TotalSegments parameter is required but was not present in the request when Segment parameter is present")
	case *segment >= total:
		return item.Errorf("The Segment parameter is zero-based and must be less than parameter TotalSegments: Segment: %d is not less than TotalSegments: %d", *segment, total)
	case p.index == nil:
		p.options.Segment = *segment
		p.options.Segments = total
	default:
		// A field index is not ordered by partition, so it cannot be divided. The first segment has all items.
		p.isEmpty = *segment > 0
	}
	return p.serve()
}

// checkRangeAccess returns an error unless the user may read all keys that the page can list.
func (p *page) checkRangeAccess() error {
	p.Key = p.options.Prefix
	if p.User.IsAllowed(auth.Read, p.table.name, p.options.Prefix) {
		return nil
	}
	if p.options.Prefix == "" {
		return p.ForbiddenError("read all of table %s, which a Scan or a Query of a global index needs", p.table.name)
	}
	return p.ForbiddenError("read these keys of table %s", p.table.name)
}

// keyRange is what a key condition selects: one value for each of the leading attributes of a key, which
// include its whole partition key, and a range for the next attribute.
type keyRange struct {
	fixed    []item.Value
	operator expression.Operator // of the condition on the next attribute; "" if there is none
	low      bound
	high     bound
}

// bound is one end of a range. The zero value means that there is none.
type bound struct {
	value     item.Value
	inclusive bool
}

func (b *bound) exists() bool { return b.value.Type != item.Missing }

func newKeyRange(condition *expression.Condition, key *schema.Key) (*keyRange, error) {
	if condition == nil {
		return nil, item.Errorf("Either the KeyConditions or KeyConditionExpression parameter must be specified in the request")
	}
	terms, err := condition.KeyTerms()
	if err != nil {
		return nil, err
	}

	terms, err = inKeyOrder(terms, key)
	if err != nil {
		return nil, err
	}

	keys := &keyRange{}
	attributes := key.Attributes()
	for i, term := range terms {
		switch {
		case i < len(key.Partition):
			err = keys.addFixed(term, &attributes[i], schema.MaxPartitionKey)
		case i < len(terms)-1:
			err = keys.addFixed(term, &attributes[i], schema.MaxSortKey)
		default:
			err = keys.setSortRange(term, &attributes[i])
		}
		if err != nil {
			return nil, err
		}
	}
	return keys, nil
}

// inKeyOrder returns the terms in the order of the key's attributes. It fails unless they cover the
// partition key and any number of the leading attributes of the sort key, each once.
func inKeyOrder(terms []expression.KeyTerm, key *schema.Key) ([]expression.KeyTerm, error) {
	names := key.Names()
	ordered := make([]expression.KeyTerm, len(names))
	for _, term := range terms {
		position := slices.Index(names, term.Attribute)
		if position < 0 {
			return nil, item.Errorf("Query condition missed key schema element: the key condition has %.60q, but the key consists of %s: set IndexName to an index with that attribute in its key, or move the condition to the FilterExpression", term.Attribute, strings.Join(names, " and "))
		}
		if ordered[position].Operator != "" {
			return nil, item.Errorf("KeyConditionExpressions must only contain one condition per key: %.60q has two; use BETWEEN for a range", term.Attribute)
		}
		ordered[position] = term
	}

	ordered = ordered[:max(len(terms), len(key.Partition))]
	missing := slices.IndexFunc(ordered, func(term expression.KeyTerm) bool { return term.Operator == "" })
	switch {
	case missing < 0:
		return ordered, nil
	case missing < len(key.Partition):
		return nil, item.Errorf("Query condition missed key schema element: %s; the key condition must have the partition key", names[missing])
	}
	return nil, item.Errorf("Query condition missed key schema element: %s; a condition on an attribute of the sort key needs an equality condition on each one before it", names[missing])
}

func (k *keyRange) addFixed(term expression.KeyTerm, attribute *schema.Attribute, maxBytes int) error {
	if term.Operator != expression.Equal {
		return item.Errorf("Query key condition not supported: the key condition can compare %q only with =; other operators are for the last attribute of the sort key that has a condition", attribute.Name)
	}
	k.fixed = append(k.fixed, term.Values[0])
	return attribute.CheckOperand(term.Values[0], maxBytes)
}

func (k *keyRange) setSortRange(term expression.KeyTerm, attribute *schema.Attribute) error {
	for _, value := range term.Values {
		if err := attribute.CheckOperand(value, schema.MaxSortKey); err != nil {
			return err
		}
	}

	first := term.Values[0]
	k.operator = term.Operator
	switch term.Operator {
	case expression.Equal, expression.Between:
		k.low = bound{value: first, inclusive: true}
		k.high = bound{value: term.Values[len(term.Values)-1], inclusive: true}
	case expression.Less, expression.LessOrEqual:
		k.high = bound{value: first, inclusive: term.Operator == expression.LessOrEqual}
	case expression.Greater, expression.GreaterOrEqual:
		k.low = bound{value: first, inclusive: term.Operator == expression.GreaterOrEqual}
	case expression.BeginsWith:
		k.low = bound{value: first, inclusive: true}
		k.high = bound{value: item.PrefixEnd(first)}
	}
	return nil
}

// includes reports whether the key of an item, which must be valid, is in the range.
func (k *keyRange) includes(it item.Item, key *schema.Key) bool {
	names := key.Names()
	for i, value := range k.fixed {
		if !item.Equal(it.Get(names[i]), value) {
			return false
		}
	}
	isInside := func(b *bound, direction int) bool {
		if !b.exists() {
			return true
		}
		order := direction * item.Compare(it.Get(names[len(k.fixed)]), b.value)
		return order > 0 || order == 0 && b.inclusive
	}
	return isInside(&k.low, 1) && isInside(&k.high, -1)
}

// halfOpen returns the range as listings need it: from is inclusive, to is exclusive, and "" is no bound.
// at encodes a value, and above returns the least encoding that is greater.
func (k *keyRange) halfOpen(at, above func(*item.Value) string) (from, to string) {
	switch {
	case k.low.inclusive:
		from = at(&k.low.value)
	case k.low.exists():
		from = above(&k.low.value)
	}
	switch {
	case k.high.inclusive:
		to = above(&k.high.value)
	case k.high.exists():
		to = at(&k.high.value)
	}
	return from, to
}

// selectInGroup makes a listing select the range in the table's key group.
func (k *keyRange) selectInGroup(options *quorum.ListOptions) {
	at := func(value *item.Value) string { return item.SortKeyText(*value) }
	above := func(value *item.Value) string { return at(value) + "\x00" }
	from, to := k.halfOpen(at, above)

	// The prefix is as long as possible, because the user may have a grant for only a part of the group.
	options.Prefix = item.GroupPrefix(k.fixed[0])
	if k.operator == expression.BeginsWith {
		options.Prefix += from
		return
	}
	shared := 0
	for shared < min(len(from), len(to)-1) && from[shared] == to[shared] {
		shared++
	}
	options.Prefix += from[:shared]
	options.From = from[shared:]
	options.To = to[shared:]
}

// selectInIndex makes a search select the range in a field index.
func (k *keyRange) selectInIndex(options *quorum.ListOptions) {
	for i := range k.fixed {
		options.Is = append(options.Is, k.fixed[i].IndexText())
	}
	options.From, options.To = k.halfOpen((*item.Value).IndexText, (*item.Value).IndexTextAbove)
}

// groupPrefix returns the prefix of the table's key group that contains this range of an index, or "" if the
// range does not fix the table's partition key.
func (k *keyRange) groupPrefix(indexKey *schema.Key, t *table) string {
	position := slices.Index(indexKey.Attributes()[:len(k.fixed)], t.Key.Partition[0])
	if position < 0 {
		return ""
	}
	return item.GroupPrefix(k.fixed[position])
}
