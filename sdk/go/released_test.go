package ringfort

import "context"

// Programs may write the structs of a release without field names, and may hide its methods behind interfaces. So these structs gain no
// field, and these methods keep their signatures. Otherwise this file does not compile.
var (
	_ = ConsumeOptions{0, nil}
	_ = ReadOptions{0, 0, 0} == ReadOptions{}
	_ = ClaimOptions{0, 0, 0} == ClaimOptions{}
	_ = Claimed{nil, nil}
	_ = Delivery{Message{0, nil}, "", 0}
	_ = Page{nil, 0, 0, 0}
	_ = StreamInfo{0, 0, 0, 0, nil}
	_ = GroupInfo{"", 0, 0} == GroupInfo{}
	_ = ScanOptions{"", "", "", false, false, 0} == ScanOptions{}
	_ = Check{"", Option{}} == Check{}

	_ interface {
		Consume(context.Context, string, ConsumeOptions, func(context.Context, Delivery) error) error
		Read(context.Context, ReadOptions) (Page, error)
		Info(context.Context) (StreamInfo, bool, error)
	} = (*Stream)(nil)
	_ func(context.Context, string) (*LocalCopy, error) = (*Client)(nil).LocalCopy
)
