package budget

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// A request larger than the whole budget waits until the others use less than half of it.
func TestWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := New("test", 100)
		if !b.Acquire(60, 0) {
			t.Fatal("got no room in an empty budget")
		}
		taken := make(chan bool, 1)
		go func() { taken <- b.Acquire(5000, 0) }()
		synctest.Wait()
		if len(taken) != 0 {
			t.Fatal("Acquire beyond the budget: got a result, want it to block")
		}
		b.Release(60)
		if !<-taken {
			t.Fatal("Acquire on an unused budget: got false, want true")
		}
		go func() { taken <- b.Acquire(1, 0) }()
		synctest.Wait()
		b.Close()
		if <-taken {
			t.Error("Acquire on a closed budget: got true, want false")
		}
	})
}

// Requests that hold memory and wait for more never deadlock.
func TestGrowingRequestsDoNotDeadlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := New("test", 100)
		var group sync.WaitGroup
		for range 20 {
			group.Go(func() {
				s := b.NewShare()
				for n := int64(5); n <= 80; n *= 2 {
					if !s.GrowBlocking(n) {
						t.Error("the budget is closed")
					}
					time.Sleep(time.Second)
				}
				assert.LessOrEqual(t, b.Used(), int64(100+80))
				s.Release()
			})
		}
		group.Wait() // synctest fails the test on a deadlock
		assert.Zero(t, b.Used())
	})
}

// Regardless of how an account acquires memory, another request of any size still fits.
func TestAccountLeavesRoom(t *testing.T) {
	for _, size := range []int64{10, 500, 900, 5000} {
		b := New("test", 1000)
		var greedy, other Account
		first := b.NewShareFor(&greedy)
		if !first.TryGrow(size) {
			t.Fatalf("%d bytes: refused in an empty budget", size)
		}
		held := []Share{first}
		for next := b.NewShareFor(&greedy); next.TryGrow(size); next = b.NewShareFor(&greedy) {
			held = append(held, next)
		}
		if len(held) > 1 && b.Used() >= 500 {
			t.Errorf("%d bytes: the account holds %d, want less than 500", size, b.Used())
		}
		large := b.NewShareFor(&other)
		if !large.TryGrow(700) {
			t.Errorf("%d bytes: another account is refused", size)
		}
		large.Release()
		for _, s := range held {
			s.Release()
		}
		assert.Zero(t, b.used, "%d bytes", size)
		assert.Zero(t, b.excess, "%d bytes", size)
		assert.Zero(t, greedy.used, "%d bytes", size)
	}
}

// A request is never refused because of its own shares, but they all count against other requests.
func TestSharesOfOneRequestCountAsOne(t *testing.T) {
	for name, account := range map[string]*Account{"with an account": {}, "without one": nil} {
		b := New("test", 1000)
		page := b.NewShareFor(account)
		read := page.NewSibling()
		nested := read.NewSibling()
		shares := []*Share{&page, &read, &nested}
		for i, share := range shares {
			if !share.TryGrow(600) {
				t.Errorf("%s: share %d of the only request is refused", name, i)
			}
		}
		if second := b.NewShareFor(account); second.TryGrow(100) {
			t.Errorf("%s: a second request exceeds the budget", name)
		}
		for _, share := range shares {
			share.Release()
		}
		if left := [...]int64{b.used, b.excess, page.RequestTotal()}; left != [3]int64{} {
			t.Errorf("%s: the bytes used, in excess, and of the request are %v, want zeros", name, left)
		}
	}
}

// Users with one large request each leave room for the others, and at most two exceed the budget.
func TestLargeRequestsLeaveRoom(t *testing.T) {
	for _, sizes := range [][]int64{{5000, 5000}, {499, 499}, {5000, 5000, 250}} {
		b := New("test", 1000)
		var held []Share
		for _, size := range sizes {
			s := b.NewShareFor(new(Account))
			if !s.TryGrow(size) {
				t.Fatalf("%v: %d bytes are refused", sizes, size)
			}
			held = append(held, s)
		}
		if large := b.NewShareFor(new(Account)); large.TryGrow(5000) {
			t.Errorf("%v: one more request exceeds the budget", sizes)
		}
		user := b.NewShareFor(new(Account))
		admin := b.NewShare()
		assert.True(t, user.TryGrow(50), "%v: a user's small request fits", sizes)
		assert.True(t, admin.TryGrow(50), "%v: an admin's small request fits", sizes)
		for _, s := range append(held, user, admin) {
			s.Release()
		}
		assert.Zero(t, b.used, "%v", sizes)
		assert.Zero(t, b.excess, "%v", sizes)
	}
}

func TestBudgetCountsRefusals(t *testing.T) {
	b := New("test", 100)
	first := b.NewShare()
	require.True(t, first.TryGrow(100))
	second := b.NewShare()
	require.False(t, second.TryGrow(10))
	_, ok := b.TryAcquire(10, 0)
	require.False(t, ok)
	require.EqualValues(t, 2, b.Rejections())
}

func TestHeadroomIsForModestRequests(t *testing.T) {
	const limit = 96 << 20
	for _, held := range []int64{limit, 2 * limit} {
		b := NewWithHeadroom("test", limit)
		large := b.NewShare()
		require.True(t, large.TryGrow(held))

		share := b.NewShare()
		assert.False(t, share.TryGrowToward(64<<10, 4<<20), "the first step of a large request")
		assert.True(t, share.TryGrow(maxModestRequest))
		assert.False(t, share.TryGrow(maxModestRequest+64<<10), "no longer modest")
		share.Release()

		for range 100 {
			b.TryAcquire(512<<10, 0)
		}
		assert.Equal(t, held+limit/8, b.Used())

		large.Release()
		for range 1000 {
			b.TryAcquire(512<<10, 0)
		}
		assert.EqualValues(t, limit+limit/8, b.Used(), "without an overdraft")
	}
}

func TestLargeAndModestRequestsOfOneAccount(t *testing.T) {
	for _, sizes := range [][]int64{{52 << 20, 32_000}, {200 << 20, maxModestRequest}, {32_000, 52 << 20}} {
		b := NewWithHeadroom("test", 96<<20)
		var account Account
		first := b.NewShareFor(&account)
		second := b.NewShareFor(&account)
		require.True(t, first.TryGrow(sizes[0]), sizes)
		require.True(t, second.TryGrow(sizes[1]), sizes)
		assert.Equal(t, sizes[0]+sizes[1], b.Used())

		first.Release()
		second.Release()
		assert.Zero(t, account, sizes)
		assert.Zero(t, b.used, sizes)
		assert.Zero(t, b.excess, sizes)
		assert.Zero(t, b.borrowed, sizes)
	}
}

// fill adds modest requests until one is refused, and returns their bytes.
func fill(b *Budget, a *Account) (total int64) {
	for {
		share := b.NewShareFor(a)
		if !share.TryGrow(64 << 10) {
			return total
		}
		total += share.Taken
	}
}

// I11, I16: no user takes all of the headroom, and it does not grow with their number.
func TestAccountsDivideTheHeadroom(t *testing.T) {
	b := NewWithHeadroom("test", 96<<20)
	large := b.NewShare()
	require.True(t, large.TryGrow(200<<20))

	assert.EqualValues(t, 6<<20, fill(b, new(Account)))
	assert.EqualValues(t, 3<<20, fill(b, new(Account)))
	assert.EqualValues(t, 3<<20, fill(b, nil))
	assert.Zero(t, fill(b, new(Account)))
}

func TestLargeRequestsStayOutOfTheHeadroom(t *testing.T) {
	b := NewWithHeadroom("test", 96<<20)
	var account Account
	declared := b.NewShareFor(&account)
	require.True(t, declared.TryGrowToward(64<<10, 4<<20))
	undeclared := b.NewShareFor(&account)
	require.True(t, undeclared.TryGrow(maxModestRequest))
	require.True(t, undeclared.TryGrow(4<<20))
	assert.Equal(t, Account{used: declared.Taken + undeclared.Taken}, account)
}
