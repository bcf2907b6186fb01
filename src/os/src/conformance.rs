//! The tests that `linux` and `portable` must both pass.

/// Defines the tests for the implementation whose functions are in scope.
macro_rules! suite {
    () => {
        #[test]
        fn a_zeroed_range_keeps_its_neighbours_and_the_length() {
            let file = tempfile::NamedTempFile::new().unwrap();
            let mut expected = vec![7; 3 << 20];
            std::fs::write(&file, &expected).unwrap();
            for (offset, len) in [(1, 0), (5, 3), (5, 3), (4000, (2 << 20) + 1), ((3 << 20) - 9, 9)] {
                zero_range(file.as_file(), offset as u64, len as u64).unwrap();
                expected[offset..][..len].fill(0);
                assert!(std::fs::read(&file).unwrap() == expected, "{len} at {offset}");
            }
        }

        #[test]
        fn allocation_extends_a_file_with_real_blocks() {
            use std::os::unix::fs::MetadataExt;
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&file, b"kept").unwrap();
            for _ in 0..2 {
                allocate(file.as_file(), 4, 1_500_000).unwrap();
                let stat = file.as_file().metadata().unwrap();
                assert_eq!(stat.len(), 1_500_004);
                assert!(stat.blocks() * 512 >= stat.len());
            }
            assert!(std::fs::read(&file).unwrap().starts_with(b"kept\0"));
        }

        #[test]
        fn the_search_for_data_skips_none() {
            use std::os::unix::fs::FileExt;
            let file = tempfile::tempfile().unwrap();
            file.write_all_at(b"data", 3 << 20).unwrap();
            assert!(next_data(&file, 0).is_some_and(|found| found <= 3 << 20));
            assert_eq!(next_data(&file, (3 << 20) + 1), Some((3 << 20) + 1));
            assert_eq!(next_data(&file, (3 << 20) + 4), None);
        }

        #[test]
        fn write_errors_are_returned() {
            let file = tempfile::NamedTempFile::new().unwrap();
            let read_only = std::fs::File::open(&file).unwrap();
            assert!(zero_range(&read_only, 0, 1).is_err());
            assert!(allocate(&read_only, 0, 1).is_err());
            assert!(open_direct(&file.path().join("missing")).is_err());
        }

        /// The log would otherwise never recycle a segment.
        #[test]
        fn a_new_file_is_not_reported_as_copied_on_write() {
            let file = tempfile::tempfile().unwrap();
            let _ = disable_copy_on_write(&file);
            assert!(!is_copied_on_write(&file).unwrap());
        }

        #[test]
        fn the_clock_runs_while_the_thread_sleeps() {
            use std::time::Duration;
            let now = || Duration::try_from(rustix::time::clock_gettime(BOOT_CLOCK)).unwrap();
            let before = now();
            std::thread::sleep(Duration::from_millis(20));
            assert!(now() - before >= Duration::from_millis(19));
        }

        #[test]
        fn the_process_and_the_machine_are_described() {
            let files: Vec<_> = (0..50).map(|_| tempfile::tempfile().unwrap()).collect();
            let cpu_before = cpu_time(std::process::id()).unwrap();
            let stats = process_stats();
            assert!(stats.open_fds >= files.len() as f64, "{stats:?}");
            assert!(stats.limits.open_files >= stats.open_fds, "{stats:?}");
            // The statistics round user time and system time down to steps of 10 ms.
            assert!(stats.times.cpu + 0.021 >= cpu_before.as_secs_f64(), "{stats:?}");
            assert_eq!(open_files_max(Some(500)), Some(500));
            assert!(current_program().unwrap().is_file());
            assert!(memory_bytes().unwrap() > 64 << 20);
            let system = describe_machine().system;
            assert!(
                system.to_lowercase().starts_with(std::env::consts::OS),
                "{system}"
            );
        }
    };
}

pub(crate) use suite;
