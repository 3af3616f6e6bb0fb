//! The bundle on standard output.

use std::io::Read;

use ringfort_testkit::command_line::Target;

#[test]
fn standard_output_gets_only_the_archive_and_the_findings_go_to_standard_error() {
    let target = Target::start();
    for (name, format, report) in
        [("-", "table", "checked: a"), ("/dev/stdout", "json", "findings")]
    {
        let ran = target.run(&["doctor", "--bundle", name, "--output", format]).says(report);
        let mut unpacked = Vec::new();
        // This decoder fails on any bytes after the archive.
        flate2::read::MultiGzDecoder::new(&ran.stdout[..]).read_to_end(&mut unpacked).unwrap();
        let mut archive = tar::Archive::new(&unpacked[..]);
        let first = archive.entries().unwrap().next().unwrap().unwrap();
        assert_eq!(first.path().unwrap().to_str(), Some("ringfort-bundle/doctor.json"));
    }
}
